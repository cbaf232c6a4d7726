/*
 * What counts as instructions besides those of the guest, because hosts need as long for it.
 *
 * Replicas count alike, so it must be the same event on every host, whatever that translated before and has in its caches. What
 * costs a host 8 times as long as it counts is cheap enough: see machine/tests/bad_guests.rs.
 */
#ifndef UC_COSTS_H
#define UC_COSTS_H

enum {
    /* A block of code that is not known (see uc_code_enter()) is translated, */
    UC_COST_BLOCK = 300,
    /* and each of its instructions, and of their accesses to memory; */
    UC_COST_TRANSLATED = 100,
    /* what computes with vectors is a lot of code for the host. */
    UC_COST_TRANSLATED_VECTOR = 700,
    /* The block is the first one that is known of its page: writes to the page must be noticed from now on. */
    UC_COST_CODE_PAGE = 2000,
    /* A store to a page of which code is known. */
    UC_COST_CODE_WRITE = 15,
    /* A breakpoint of the guest comes or goes: all code is translated again. */
    UC_COST_BREAKPOINT = 100000,

    /* Page tables are read, if that happens often. */
    UC_COST_WALK = 60,
    /* The TLB forgets everything; */
    UC_COST_TLB_FLUSH = 500,
    /* one address space, which is everything where the kernel's pages belong to one, too; */
    UC_COST_TLB_FLUSH_SPACE = 120,
    /* a page, which is everything where it is part of a large one. */
    UC_COST_TLB_FLUSH_PAGE = 60,
    /* An access that lies over the end of a page. */
    UC_COST_SPLIT = 25,
    /* An access to a device, of four bytes at most. */
    UC_COST_DEVICE = 25,

    /* A system register that is more than a value. */
    UC_COST_REGISTER_READ = 10,
    UC_COST_REGISTER_WRITE = 40,
    /* On arm64, an instruction is compared with the guest's breakpoints, or its access with the watchpoints. */
    UC_COST_COMPARATORS = 6,
    /* A timer's: when it runs out, the guest is interrupted. */
    UC_COST_TIMER_WRITE = 40,
    /* A block is looked for, after an indirect jump or one to another page: if a program has many, it is in no cache. */
    UC_COST_JUMP = 5,
    /* The main loop looks around: the state that selects blocks may have changed. */
    UC_COST_MAIN_LOOP = 8,
    /* An exception is taken; */
    UC_COST_EXCEPTION = 16,
    /* the firmware is called, or the guest waits for an interrupt: the guest leaves the engine. */
    UC_COST_CALL = 100,
    /* An instruction computes in floating point: numbers of which a processor does not think take long. */
    UC_COST_FLOAT = 10,

    /* On x86: an exception or an interrupt is taken; */
    UC_COST_GATE = 40,
    /* a descriptor is read; */
    UC_COST_SEGMENT = 10,
    /* a task is switched to; */
    UC_COST_TASK_SWITCH = 500,
    /* the x87 computes a function, */
    UC_COST_FLOAT_FUNCTION = 250,
    /* or is loaded or stored as a whole. */
    UC_COST_FLOAT_STATE = 200,
    /* Two words are compared and exchanged. */
    UC_COST_WIDE_EXCHANGE = 10,
    /* A byte goes into a checksum, bit by bit. */
    UC_COST_CRC_BYTE = 2,
    /* Up to sixteen bytes are stored one by one. */
    UC_COST_MASKED_STORE = 50,
    /* A function computes 16 bytes of integers for AVX or AES. */
    UC_COST_LANE = 1,
    /* The elements of 16 bytes are accessed one by one. */
    UC_COST_ELEMENTS = 15,
    /* PDEP and PEXT move 32 bits one by one. */
    UC_COST_SCATTERED_BITS = 8,
    /* An instruction, or one of its accesses, is compared with the breakpoints. */
    UC_COST_CHECK = 3,
    /* REP MOVS or REP STOS makes a step, and so many of its bytes count as one more instruction. */
    UC_COST_STRING = 8,
    UC_COST_STRING_BYTES = 16,
    /* A direct block leaves these to C: two pages that change places in the TLB, if that happens often; */
    UC_COST_VICTIM = 8,
    /* 16 bytes, which may lie over the end of a page; */
    UC_COST_VECTOR_ACCESS = 2,
    /* a signed division. */
    UC_COST_QUOTIENT = 6,
    /* A store to a page table that is in use, if that happens often. */
    UC_COST_TABLE_STORE = 2,
    /* On top of that, it changes an entry that a kept space may have. */
    UC_COST_KEPT_PAGE = 20,
    /* PAUSE leaves the engine's loop. */
    UC_COST_PAUSE = 30,

    /* From revision 2 on (translate-costs.inc.c), SSE and AVX count these in place of UC_COST_FLOAT: the host computes them. */
    UC_COST_SSE = 6,
    UC_COST_WIDE_SSE = 9,
    /* The others come on top: an instruction that takes a host out of direct code; */
    UC_COST_RARE = 90,
    /* one of MMX; */
    UC_COST_MMX = 12,
    /* one that tests or rotates bits, or shifts them by a register; */
    UC_COST_BITS = 4,
    /* a series of the x87; */
    UC_COST_X87_SERIES = 4000,
    /* its state, a decimal or a remainder. */
    UC_COST_X87_STATE = 900,
};

#endif
