// Guests that nobody wants: each does for ever what costs an emulated processor most. The image's header says which (start.S).
#include "disk.h"

volatile struct taken taken;
extern const u64 seed;
static u64 table[512] __attribute__((aligned(4096)));
static u64 upper[512] __attribute__((aligned(4096)));
static u64 middle[512] __attribute__((aligned(4096)));
static u64 pages[512] __attribute__((aligned(4096)));
static u32 code[2048] __attribute__((aligned(4096)));

#define RET 0xd65f03c0u
#define NOP 0xd503201fu
#define UPPER 0xffffff8000000000ul
// What is free of the 32 MiB, behind the image's two.
#define FREE ((u32 *)(RAM + 0x400000))
#define FREE_BYTES 0x1b00000ul
// The gigabyte of the memory once more, as pages: each of its addresses is one of the 2 MiB at FREE.
#define MANY 0x80000000ul

static void map(void)
{
    WRITE(mair_el1, 0xff);
    WRITE(tcr_el1, 25ul | 25ul << 16 | 0x3500 | 0x35ul << 24 | 2ul << 30); // 39 bits each, 4 KiB, cacheable
    table[0] = 0x401 | 1ul << 54;
    table[1] = RAM | 0x701;
    table[2] = (u64)middle | 3;
    for (u32 entry = 0; entry < 512; entry++) {
        middle[entry] = (u64)pages | 3;
        pages[entry] = ((u64)FREE + entry * 4096) | 0x703;
        upper[entry] = (u64)middle | 3; // all 512 GiB
    }
    WRITE(ttbr0_el1, table);
    WRITE(ttbr1_el1, upper);
    DSB();
    ISB();
    switch_mmu_on();
}

static _Noreturn void adds(void)
{
    u64 sum = 0;
    for (;;) __asm__ volatile("add %0, %0, #1" : "+r"(sum));
}

// Rewrites what it runs next.
static _Noreturn void rewrites(void)
{
    code[0] = 0xb9000001u; // str w1, [x0]
    code[1] = NOP;
    code[2] = 0x17fffffeu; // b code
    synchronize(code, 12);
    register u64 x0 __asm__("x0") = (u64)(code + 1);
    register u64 x1 __asm__("x1") = NOP;
    __asm__ volatile("br %2" : : "r"(x0), "r"(x1), "r"(code) : "memory");
    __builtin_unreachable();
}

// Stores beside its own code.
static _Noreturn void stores_beside(void)
{
    code[0] = 0xb9000001u;
    code[1] = 0x17ffffffu;
    synchronize(code, 8);
    register u64 x0 __asm__("x0") = (u64)(code + 512);
    register u64 x1 __asm__("x1") = NOP;
    __asm__ volatile("br %2" : : "r"(x0), "r"(x1), "r"(code) : "memory");
    __builtin_unreachable();
}

// One page of code runs at very many addresses, and is written to afterwards.
static _Noreturn void aliases(void)
{
    for (u64 first = 0;; first += 1 << 15) {
        for (u32 word = 0; word < 1024; word++) FREE[word] = RET;
        synchronize(FREE, 4096);
        for (u64 alias = first; alias < first + (1 << 15); alias++) {
            ((void (*)(void))(UPPER + (alias << 21 & 0x7fffffffff) + (alias & 1023) * 4 % 4096))();
        }
    }
}

// Each block of a large program runs once, and it does not fit the engine's buffer.
static _Noreturn void runs_once(void)
{
    u64 words = FREE_BYTES / 4;
    for (u64 word = 0; word < words - 1; word++) FREE[word] = 0x14000001u; // b to the next one
    FREE[words - 1] = RET;
    synchronize(FREE, 4);
    for (;;) {
        ((void (*)(void))FREE)();
        __asm__ volatile("ic iallu\n dsb sy\n isb" : : : "memory");
    }
}

// Loads from pages that no TLB holds at once.
static _Noreturn void thrashes(void)
{
    for (u64 at = 0;; at += 4096 * 257) (void)*(volatile u64 *)(MANY + (at & 0x3fffffff));
}

static _Noreturn void invalidates(void)
{
    for (;;) {
        __asm__ volatile("tlbi vmalle1\n dsb sy\n isb" : : : "memory");
        (void)*(volatile u64 *)MANY;
    }
}

static _Noreturn void invalidates_pages(void)
{
    for (u64 page = 0;; page++) {
        (void)*(volatile u64 *)(MANY + (page % 512 << 12));
        __asm__ volatile("tlbi vaae1, %0\n dsb sy" : : "r"((MANY >> 12) + page % 512) : "memory");
    }
}

// Another address space for each call.
static _Noreturn void changes_space(void)
{
    for (u64 asid = 0;; asid++) {
        WRITE(ttbr0_el1, (u64)table | asid << 48);
        ISB();
    }
}

static _Noreturn void switches_off(void)
{
    u64 on = READ(sctlr_el1);
    for (;;) {
        WRITE(sctlr_el1, on & ~1ul);
        ISB();
        WRITE(sctlr_el1, on);
        ISB();
    }
}

static _Noreturn void undefined(void)
{
    for (;;) __asm__ volatile("udf #0" : : : "memory");
}

static _Noreturn void calls(void)
{
    for (;;) __asm__ volatile("svc #0" : : : "memory");
}

static _Noreturn void faults(void)
{
    for (;;) __asm__ volatile("ldr xzr, [%0]" : : "r"(0xc0000000ul) : "memory");
}

static _Noreturn void polls(void)
{
    for (;;) (void)REG(UART + 0x18);
}

static _Noreturn void polls_interrupts(void)
{
    for (;;) (void)REG(GICC + 0xc);
}

static _Noreturn void clock(void)
{
    for (;;) (void)READ(cntvct_el0);
}

// Sets a timer that has run out, again and again.
static _Noreturn void timers(void)
{
    WRITE(cntv_ctl_el0, 1);
    for (u64 at = 0;; at++) WRITE(cntv_cval_el0, at);
}

// Pairs that lie over the end of a page.
static _Noreturn void misaligned(void)
{
    for (u64 at = MANY + 4092;; at = MANY + (at + 4096 - MANY) % (1 << 20)) {
        __asm__ volatile("ldp x9, x10, [%0]\n stp x9, x10, [%0]" : : "r"(at) : "x9", "x10", "memory");
    }
}

// Numbers of which a processor does not think, with every rounding.
static _Noreturn void floats(void)
{
    WRITE(fpcr, 0);
    __asm__ volatile("fmov d0, #1.5\n mov x9, #7\n fmov d1, x9\n dup v0.2d, v0.d[0]\n dup v1.2d, v1.d[0]" : : : "x9");
    for (;;) {
        __asm__ volatile("fdiv v2.2d, v1.2d, v0.2d\n fsqrt v3.2d, v1.2d\n fmla v2.2d, v3.2d, v0.2d\n fdiv v4.4s, v0.4s, v1.4s");
    }
}

// Code whose translation depends on a register that changes between the calls.
static _Noreturn void flags(void)
{
    for (;;) {
        WRITE(cpacr_el1, 0);
        ISB();
        WRITE(cpacr_el1, 3 << 20);
        ISB();
    }
}

static _Noreturn void zeroes(void)
{
    for (u64 at = 0;; at = (at + 64) % FREE_BYTES) __asm__ volatile("dc zva, %0" : : "r"((u64)FREE + at) : "memory");
}

static _Noreturn void exclusives(void)
{
    static u64 cell;
    for (;;) __asm__ volatile("ldaxr x9, [%0]\n stlxr w10, x9, [%0]" : : "r"(&cell) : "x9", "x10", "memory");
}

static _Noreturn void crypto(void)
{
    for (;;) __asm__ volatile(".arch armv8-a+crypto\n sha1c q0, s1, v2.4s\n sha1su1 v2.4s, v0.4s\n pmull v3.8h, v1.8b, v2.8b");
}

// Jumps that no predictor knows, over all of a large program.
static _Noreturn void jumps(void)
{
    for (u64 word = 0; word < FREE_BYTES / 4; word++) FREE[word] = RET;
    synchronize(FREE, 4);
    for (u64 state = 1;;) {
        state = state * 6364136223846793005ul + 1442695040888963407ul;
        ((void (*)(void))(FREE + (state >> 33) % (FREE_BYTES / 4)))();
    }
}

// A TLB that grows with its use becomes as large as it can.
static void fill_tlb(void)
{
    for (u64 pages = 256; pages <= 1 << 20; pages *= 2) {
        __asm__ volatile("tlbi vmalle1\n dsb sy\n isb" : : : "memory");
        for (u64 page = 0; page < pages; page++) (void)*(volatile u64 *)(UPPER + page * 4096);
    }
}

// Another address space for each load, when the TLB is large and has something that stays.
static _Noreturn void changes_space_with_large_tlb(void)
{
    fill_tlb();
    for (u64 asid = 0;; asid++) {
        WRITE(ttbr0_el1, (u64)table | asid << 48);
        ISB();
        (void)*(volatile u64 *)MANY;
    }
}

// Runs a page, and writes to it until nobody expects that it is run again.
static _Noreturn void rewrites_with_large_tlb(void)
{
    fill_tlb();
    for (;;) {
        for (u32 word = 0; word < 20; word++) *(volatile u32 *)&code[word] = RET;
        ((void (*)(void))code)();
    }
}

// Each block of a large program runs once, and each instruction is long on the host: zip1 v0.16b, v1.16b, v2.16b.
static _Noreturn void runs_vectors_once(void)
{
    u64 words = FREE_BYTES / 4;
    for (u64 word = 0; word < words - 1; word++) FREE[word] = word % 32 == 31 ? 0x14000001u : 0x4e023820u;
    FREE[words - 1] = RET;
    synchronize(FREE, 4);
    for (;;) {
        ((void (*)(void))FREE)();
        __asm__ volatile("ic iallu\n dsb sy\n isb" : : : "memory");
    }
}

static _Noreturn void breakpoints(void)
{
    WRITE(dbgbvr0_el1, RAM);
    for (;;) {
        WRITE(dbgbcr0_el1, 0x1e5);
        WRITE(dbgbcr0_el1, 0);
    }
}

// All breakpoints and watchpoints match, but wait for a context that never comes.
static _Noreturn void compares(void)
{
    const u64 linked = 1 << 20 | 5 << 16, instruction = 0x1e3 | linked, bytes = 0x1ffb | linked;
    for (u32 at = 0; at < 63; at++) code[at] = 0xf9400001u; // ldr x1, [x0]
    code[63] = 0x17ffffc1u; // b code
    synchronize(code, 256);
#define COMPARE(n) \
    WRITE(dbgbvr##n##_el1, code); WRITE(dbgbcr##n##_el1, instruction); WRITE(dbgwvr##n##_el1, FREE); WRITE(dbgwcr##n##_el1, bytes)
    COMPARE(0); COMPARE(1); COMPARE(2); COMPARE(3);
    WRITE(dbgbvr5_el1, 1);
    WRITE(dbgbcr5_el1, 3 << 20 | 0x1e7);
    WRITE(oslar_el1, 0);
    WRITE(mdscr_el1, 1 << 15 | 1 << 13); // MDE, KDE
    register u64 x0 __asm__("x0") = (u64)FREE;
    __asm__ volatile("isb\n msr daifclr, #8\n br %1" : : "r"(x0), "r"(code) : "memory");
    __builtin_unreachable();
}

static _Noreturn void uses_device_memory(void)
{
    table[3] = RAM | 0x405; // MAIR_EL1 has zero there
    DSB();
    for (;;) __asm__ volatile(".rept 16\n ldp q0, q1, [%0]\n st1 {v0.16b}, [%1]\n .endr" : : "r"(0xc0400000), "r"(0xc0400101) : "memory");
}

// The interrupt that it waits for is there, and masked.
static _Noreturn void waits(void)
{
    REG(GICD) = 1;
    REG(GICD + 0x100) = 1u << 27;
    REG(GICC) = 1;
    REG(GICC + 4) = 0xf0;
    WRITE(cntv_cval_el0, 0);
    WRITE(cntv_ctl_el0, 1);
    for (;;) WFI();
}

static _Noreturn void firmware_calls(void)
{
    for (;;) firmware(0x84000000, 0, 0, 0); // PSCI_VERSION
}

// Timers that run out at once, one after the other.
static _Noreturn void timers_that_run_out(void)
{
    WRITE(cntv_ctl_el0, 1);
    for (;;) WRITE(cntv_tval_el0, 1);
}

static _Noreturn void translates_addresses(void)
{
    for (;;) __asm__ volatile("at s1e1r, %0" : : "r"(MANY) : "memory");
}

static _Noreturn void invalidates_large_pages(void)
{
    for (;;) {
        (void)*(volatile u64 *)RAM;
        __asm__ volatile("tlbi vaae1is, %0\n dsb sy" : : "r"(RAM >> 12) : "memory");
    }
}

// A megabyte with each request.
static _Noreturn void reads_disk(void)
{
    disk_start();
    disk(DISK_IN, 0, FREE);
    descriptors[1].length = 1 << 20;
    for (;;) {
        available.index++;
        DSB();
        REG(SLOT + 0x50) = 0;
    }
}

// One number at a time, of which a processor does not think.
static _Noreturn void small_numbers(void)
{
    __asm__ volatile("mov x9, #7\n fmov d1, x9\n fmov d0, #1.5" : : : "x9");
    for (;;) __asm__ volatile("fdiv d2, d1, d0\n fsqrt d3, d1\n fmadd d4, d1, d0, d3\n fcvt s5, d1");
}

// Stores that are not aligned, to a page that had code until now.
static _Noreturn void stores_to_old_code(void)
{
    for (;;) {
        for (u32 word = 0; word < 1024; word++) code[word] = RET;
        ((void (*)(void))code)();
        for (u32 word = 0; word < 20; word++) *(volatile u32 *)&code[word] = NOP;
        for (u32 round = 0; round < 1000; round++) __asm__ volatile("str xzr, [%0]" : : "r"((u64)code + 1001) : "memory");
    }
}

static _Noreturn void jumps_nowhere(void)
{
    for (;;) ((void (*)(void))NOWHERE)();
}

// Functions that are all known, and more than any cache of the host or the engine has.
static _Noreturn void calls_many_functions(void)
{
    for (u32 function = 0; function < 20000; function++) FREE[function * 17] = RET;
    synchronize(FREE, 4);
    for (;;) {
        for (u32 function = 0; function < 20000; function++) ((void (*)(void))(FREE + function * 17))();
    }
}

// A loop that stores to code of its own page: the loop is translated again, too, and must not go on as before.
static _Noreturn void loops_beside_code(void)
{
    code[0] = 0xb8004401u; // str w1, [x0], #4
    code[1] = 0xf1000442u; // subs x2, x2, #1
    code[2] = 0x54ffffc1u; // b.ne code
    code[3] = code[64] = RET;
    synchronize(code, 65 * 4);
    for (;;) {
        ((void (*)(void))(code + 64))();
        register u64 x0 __asm__("x0") = (u64)(code + 63);
        register u64 x1 __asm__("x1") = RET;
        register u64 x2 __asm__("x2") = 3;
        __asm__ volatile("blr %3" : "+r"(x0), "+r"(x2) : "r"(x1), "r"(code) : "x30", "cc", "memory");
    }
}

// No table of functions: the image does not know where it is.
int main(void)
{
    map();
    switch (seed) {
    case 0: print("adds\n"); adds();
    case 1: print("rewrites its next instruction\n"); rewrites();
    case 2: print("stores beside its code\n"); stores_beside();
    case 3: print("runs a page at many addresses\n"); aliases();
    case 4: print("runs each block once\n"); runs_once();
    case 5: print("reads more pages than a TLB holds\n"); thrashes();
    case 6: print("invalidates the TLB\n"); invalidates();
    case 7: print("invalidates pages\n"); invalidates_pages();
    case 8: print("changes the address space\n"); changes_space();
    case 9: print("switches the MMU off and on\n"); switches_off();
    case 10: print("executes what is undefined\n"); undefined();
    case 11: print("calls the supervisor\n"); calls();
    case 12: print("reads where nothing is\n"); faults();
    case 13: print("polls the serial line\n"); polls();
    case 14: print("polls for interrupts\n"); polls_interrupts();
    case 15: print("reads the clock\n"); clock();
    case 16: print("sets a timer\n"); timers();
    case 17: print("has pairs over page ends\n"); misaligned();
    case 18: print("divides the smallest numbers\n"); floats();
    case 19: print("forbids and allows vectors\n"); flags();
    case 20: print("zeroes memory\n"); zeroes();
    case 21: print("locks\n"); exclusives();
    case 22: print("hashes\n"); crypto();
    case 23: print("jumps anywhere\n"); jumps();
    case 24: print("changes the space, large TLB\n"); changes_space_with_large_tlb();
    case 25: print("rewrites code, large TLB\n"); rewrites_with_large_tlb();
    case 26: print("runs each block of vectors once\n"); runs_vectors_once();
    case 27: print("sets breakpoints\n"); breakpoints();
    case 28: print("waits for what is there\n"); waits();
    case 29: print("calls the firmware\n"); firmware_calls();
    case 30: print("has timers that run out\n"); timers_that_run_out();
    case 31: print("asks for translations\n"); translates_addresses();
    case 32: print("invalidates large pages\n"); invalidates_large_pages();
    case 33: print("reads its disk\n"); reads_disk();
    case 34: print("divides a small number\n"); small_numbers();
    case 35: print("stores to old code\n"); stores_to_old_code();
    case 36: print("jumps to where nothing is\n"); jumps_nowhere();
    case 37: print("calls very many functions\n"); calls_many_functions();
    case 38: print("loops beside code\n"); loops_beside_code();
    case 39: print("resets itself\n"); firmware(0x84000009, 0, 0, 0); // SYSTEM_RESET
        break;
    case 40: print("has breakpoints and watchpoints\n"); compares();
    case 41: print("uses RAM as Device memory\n"); uses_device_memory();
    }
    return 0;
}
