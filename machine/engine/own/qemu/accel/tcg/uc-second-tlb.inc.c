/*
 * x86, from revision 2 on: the TLB for loads and stores has two levels. Part of cputlb.c.
 *
 * The second level has the results of walks, and a page of 2 MiB takes one entry. It alone decides when page tables are read, so it
 * is equal on all hosts: a hit changes nothing, and the older entry of a set goes.
 *
 * The first level, which translated code looks at, has only copies. No guest can tell which, so a host may leave a page out. Two
 * hot pages with the same place there do not evict each other at each access.
 */
#include "exec/uc-second-tlb.h"

QEMU_BUILD_BUG_ON(NB_MMU_MODES > 4 || TCG_PHYS_ADDR_BITS > 40 || SMALL_SET_BITS > STAMP_MODE_SHIFT);

/* Linux aligns a mapping of whole huge pages. */
enum { HUGE_PAGE_BYTES = 2 << 20, MAPPED_BYTES = ROUND_UP(sizeof(X86SecondTlb), HUGE_PAGE_BYTES) };

static inline unsigned space_of_stamp(uint64_t stamp)
{
    return extract64(stamp, 0, STAMP_MODE_SHIFT);
}

static inline int mode_of_stamp(uint64_t stamp)
{
    return extract64(stamp, STAMP_MODE_SHIFT, STAMP_COUNT_SHIFT - STAMP_MODE_SHIFT);
}

static X86Translation *second_set(X86SecondTlb *tlb, uint64_t stamp, uint64_t number, bool is_large)
{
    const int bits = is_large ? LARGE_SET_BITS : SMALL_SET_BITS;

    return tlb->sets[(is_large << SMALL_SET_BITS) + extract32(number + ((number >> bits) + stamp) * SET_STRIDE, 0, bits)];
}

static inline X86Translation *second_find_stamped(X86SecondTlb *tlb, uint64_t stamp, target_ulong address, bool is_large)
{
    const uint64_t number = address >> (is_large ? LARGE_PAGE_BITS : TARGET_PAGE_BITS);
    X86Translation *set = second_set(tlb, stamp, number, is_large);

    for (int way = 0; way < 2; way++) {
        if (set[way].number == number && set[way].stamp == stamp) {
            return &set[way];
        }
    }
    return NULL;
}

static inline X86Translation *second_find(X86SecondTlb *tlb, int mmu_idx, target_ulong address, bool is_large)
{
    return second_find_stamped(tlb, tlb->stamps[mmu_idx][upper_half(address)], address, is_large);
}

/* Whether it is of the upper half, or of the present space. */
static bool second_is_present(const X86SecondTlb *tlb, const X86Translation *entry)
{
    const uint64_t *stamps = tlb->stamps[mode_of_stamp(entry->stamp)];

    return entry->stamp == stamps[false] || entry->stamp == stamps[true];
}

static bool second_is_valid(CPUArchState *env, const X86Translation *entry)
{
    const struct X86Spaces *spaces = env->spaces;
    const unsigned space = space_of_stamp(entry->stamp);

    return second_is_present(env->second_tlb, entry) || (space != spaces->present && spaces->roots[space] != X86_NO_ROOT &&
                                                         entry->stamp == spaces->all[space].stamps[mode_of_stamp(entry->stamp)]);
}

/* With its copies. */
static void second_remove(CPUArchState *env, X86Translation *entry, bool is_large)
{
    const int mmu_idx = mode_of_stamp(entry->stamp), shift = is_large ? LARGE_PAGE_BITS : TARGET_PAGE_BITS;
    const target_ulong address = entry->number << shift;
    const size_t first = tlb_index(env, mmu_idx, address);
    CPUTLBEntry *table = env_tlb(env)->f[mmu_idx].table;
    const uint64_t *used = env_tlb(env)->d[mmu_idx].used[upper_half(address)];

    if (!second_is_present(env->second_tlb, entry)) {
        X86Copies *copies = mmu_idx == MMU_USER_IDX ? env->spaces->all[space_of_stamp(entry->stamp)].copies : NULL;

        table = copies ? copies->table : NULL;
        used = copies ? copies->used : NULL;
    }
    entry->stamp = 0;
    if (is_large) {
        uc_icount_cost_if_often(env_cpu(env)->uc_icount, UC_COST_TLB_FLUSH);
    } else if (table) {
        tlb_flush_entry_locked(env->uc, &table[first], address);
    }
    for (size_t i = 0; is_large && table && i < UNKNOWN_PAGES; i += 64) {
        for (uint64_t left = used[(first + i) / 64]; left; left &= left - 1) {
            tlb_flush_entry_locked(env->uc, &table[first + i + ctz64(left)], address + ((i + ctz64(left)) << TARGET_PAGE_BITS));
        }
    }
}

static void second_forget_page(CPUArchState *env, int mmu_idx, target_ulong address)
{
    for (int is_large = 0; is_large < 2; is_large++) {
        X86Translation *entry = second_find(env->second_tlb, mmu_idx, address, is_large);

        if (entry) {
            second_remove(env, entry, is_large);
        }
    }
}

static void second_forget(CPUArchState *env, int mmu_idx, bool all)
{
    for (int upper = 0; upper <= all; upper++) {
        env->second_tlb->stamps[mmu_idx][upper] =
            ++env->second_tlb->flushes << STAMP_COUNT_SHIFT | mmu_idx << STAMP_MODE_SHIFT | (upper ? 0 : env->spaces->present);
    }
}

static void second_init(CPUArchState *env)
{
    if (env->second_tlb == NULL) {
        env->second_tlb = mmap(NULL, MAPPED_BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
        g_assert(env->second_tlb != MAP_FAILED);
        qemu_madvise(env->second_tlb, ROUND_UP(sizeof(env->second_tlb->sets), HUGE_PAGE_BYTES), QEMU_MADV_HUGEPAGE);
    }
    memset(env->second_tlb->plain, 0, env->second_tlb->plain_end);
    env->second_tlb->plain_end = 0;
}

void x86_second_tlb_free(CPUArchState *env)
{
    munmap(env->second_tlb, MAPPED_BYTES);
}

/* These @accesses to the page at @ram need help from now on. */
static void second_watch(CPUArchState *env, ram_addr_t ram, int accesses)
{
    uint8_t *plain = &env->second_tlb->plain[UNKNOWN_PAGES + (ram >> TARGET_PAGE_BITS)];

    if (*plain & accesses) {
        *plain &= ~accesses;
    }
    env->spaces->revocations++;
}

static inline bool second_is_plain(CPUArchState *env, ram_addr_t ram, int access)
{
    return env->second_tlb->plain[UNKNOWN_PAGES + (ram >> TARGET_PAGE_BITS)] & access;
}

bool x86_second_tlb_find(CPUArchState *env, int mmu_idx, vaddr address, hwaddr *paddr, int *prot)
{
    const X86Translation *small = second_find(env->second_tlb, mmu_idx, address, false);
    const X86Translation *entry = small ?: second_find(env->second_tlb, mmu_idx, address, true);

    if (entry) {
        *paddr = ((hwaddr)entry->frame << TARGET_PAGE_BITS) + (small ? 0 : extract64(address, 0, LARGE_PAGE_BITS) & TARGET_PAGE_MASK);
        *prot = entry->prot;
    }
    return entry != NULL;
}

void x86_second_tlb_add(CPUArchState *env, int mmu_idx, vaddr address, hwaddr paddr, int prot, target_ulong size)
{
    X86SecondTlb *tlb = env->second_tlb;
    CPUTLBDesc *desc = &env_tlb(env)->d[mmu_idx];
    const bool is_large = size > TARGET_PAGE_SIZE;
    const int shift = is_large ? LARGE_PAGE_BITS : TARGET_PAGE_BITS;
    const uint64_t number = address >> shift, first_page = number << (shift - TARGET_PAGE_BITS);
    const uint64_t stamp = tlb->stamps[mmu_idx][upper_half(address)];
    X86Translation *set = second_set(tlb, stamp, number, is_large);

    uc_icount_cost_if_often(env_cpu(env)->uc_icount, UC_COST_WALK);
    if (size > 1 << LARGE_PAGE_BITS) {
        tlb_add_large_page(&desc->large_page_addr, &desc->large_page_mask, address, size);
    }
    tlb_note_half(env, mmu_idx, address);
    second_forget_page(env, mmu_idx, address);
    if (second_is_valid(env, &set[0])) {
        if (second_is_valid(env, &set[1])) {
            second_remove(env, &set[1], is_large);
        }
        set[1] = set[0];
    }
    set[0] = (X86Translation){ number, stamp, prot, paddr >> shift << (shift - TARGET_PAGE_BITS), .to_plain = -first_page };
}

/* Whether the guest finds ordinary RAM at these addresses, in one piece. */
static bool is_one_memory(CPUArchState *env, hwaddr start, hwaddr bytes)
{
    const MemoryRegion *mr = env->uc->memory_mapping(env->uc, start);

    for (int i = 0; i < UC_X86_ALIASES; i++) {
        const hwaddr from = env->uc->x86_aliases[i].from;

        if (start < from + env->uc->x86_aliases[i].size && from < start + bytes) {
            return false;
        }
    }
    return mr && mr->ram && !mr->readonly && start + bytes <= mr->end && QTAILQ_EMPTY(&env_cpu(env)->watchpoints) && tlb_is_plain(env->uc);
}

/* The first level has just got @copy, of the page at @ram. What that says serves direct blocks when it is gone. */
static void second_note_copy(CPUArchState *env, int mmu_idx, const CPUTLBEntry *copy, ram_addr_t ram)
{
    X86SecondTlb *tlb = env->second_tlb;
    const target_ulong page = copy->addr_read;
    const uint32_t place = UNKNOWN_PAGES + (ram >> TARGET_PAGE_BITS);
    X86Translation *small, *entry;

    tlb->hits_left = HITS_PER_REFILL;
    if (page & ~TARGET_PAGE_MASK) {
        return;
    }
    small = second_find(tlb, mmu_idx, page, false);
    entry = small ?: second_find(tlb, mmu_idx, page, true);
    if (entry->to_host == 0 && is_one_memory(env, (hwaddr)entry->frame << TARGET_PAGE_BITS, small ? TARGET_PAGE_SIZE : 1 << LARGE_PAGE_BITS)) {
        entry->to_host = copy->addend;
        entry->to_plain = place - (page >> TARGET_PAGE_BITS);
    }
    tlb->plain[place] |= PAGE_READ | (copy->addr_write == page ? PAGE_WRITE : 0);
    tlb->plain_end = MAX(tlb->plain_end, place + 1);
}
