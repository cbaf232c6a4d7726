/* x86: the second level of the TLB for loads and stores (accel/tcg/uc-second-tlb.inc.c). Direct blocks read it, too. */
#ifndef UC_SECOND_TLB_H
#define UC_SECOND_TLB_H

enum {
    LARGE_PAGE_BITS = 21,
    /* Sets of two entries, for 256 MiB of small pages and 16 GiB of large ones. */
    SMALL_SET_BITS = 15,
    LARGE_SET_BITS = 12,
    /* Neighbouring pages have neighbouring sets. This scatters those that are a whole table apart. */
    SET_STRIDE = 0x9e37,
    /*
     * Direct blocks find so many pages here before they have one put into the first level. A page that they have just found counts
     * more: the copy of any other would most likely be gone before its next use.
     */
    HITS_PER_REFILL = 127,
    REPEATED_HIT = 8,
    RECENT_PAGES = 256,
    /* A stamp has the number of its space, which moves its sets, then its mode, and then a count. */
    STAMP_MODE_SHIFT = 16,
    STAMP_COUNT_SHIFT = 18,
    /* X86SecondTlb.plain begins with so many pages that never are. */
    UNKNOWN_PAGES = 1 << (LARGE_PAGE_BITS - 12),
    RAM_PAGES_MAX = 1 << 25,
};

typedef struct X86Translation {
    uint64_t number; /* of the page, by its size */
    uint64_t stamp; /* it is valid while this is the stamp of its space and mode */
    uint32_t prot : 4;
    uint32_t frame : 28; /* the physical address, in small pages */
    /* These depend on the host. Added to the number of a small page, and to an address: */
    uint32_t to_plain;
    uintptr_t to_host;
} X86Translation;

typedef struct X86SecondTlb {
    X86Translation sets[(1 << SMALL_SET_BITS) + (1 << LARGE_SET_BITS)][2]; /* the newer one first */
    uint64_t stamps[NB_MMU_MODES][2]; /* by the half of the present address space */
    uint64_t flushes;
    int32_t hits_left;
    uint32_t recent[RECENT_PAGES]; /* by the lowest byte of their numbers */
    uint32_t plain_end; /* of those that are not 0 */
    /* By pages of RAM: PAGE_READ and PAGE_WRITE, if it is known that such an access needs no help. */
    uint8_t plain[UNKNOWN_PAGES + RAM_PAGES_MAX];
} X86SecondTlb;

#endif
