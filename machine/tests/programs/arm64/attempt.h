// For programs that run a few instructions and check which exception follows. They print what is wrong, and how many checks there were.
#include "board.h"

#define PAGES __attribute__((aligned(4096)))
// The pages of `leaves`, which a program maps as it needs them. The first one is `cells`, also for EL0.
#define WINDOW 0x80000000ul
#define NORMAL 0x747ul
#define DEVICE 0x743ul
#define TCR (1ul << 23 | 0x3519) // 39 bits, no upper half
// PSTATE. Both use SP_EL0, and neither masks debug exceptions.
enum { EL0 = 0x1c0, EL1 = 0x1c4 };
// ESR_EL1. An exception from EL1 has a class that is one higher than these aborts and debug exceptions.
#define CLASS(class) ((u64)(class) << 26 | 1 << 25)
#define NONE CLASS(0x15)
#define ABORT(pstate, status) (CLASS(0x24 + ((pstate) >> 2 & 1)) | (status))
enum { WRITES = 0x40, MISALIGNED = 0x21 };
#define SVC 0xd4000001u
#define NOP 0xd503201fu

volatile struct taken taken;
static volatile u64 root[512] PAGES, middle[512] PAGES, leaves[512] PAGES, cells[1024] PAGES;
static u32 code[1024] PAGES;
static u64 checks;

// Runs `code` with `value` in X0 and SP, and with `other` in X1, up to the first exception. It returns X2.
u64 enter(u64 value, u64 other, u64 pstate, const u32 *code);
extern char returns[];
__asm__(".text\n"
        "enter: msr sp_el0, x0\n msr spsr_el1, x2\n msr elr_el1, x3\n eret\n"
        ".balign 2048\n"
        "returns: .rept 16\n mov x0, x2\n ret\n .balign 128\n .endr");

static void write_code(const u32 *words, u64 count)
{
    for (u64 at = 0; at < count; at++) ((volatile u32 *)code)[at] = words[at];
    code[count] = SVC;
    synchronize(code, 4 * count + 4);
}

static u64 attempt(u32 word, u64 value, u64 pstate)
{
    if (code[0] != word || code[1] != SVC) write_code(&word, 1);
    return enter(value, 0, pstate, code);
}

static void check(const char *name, u64 seen, u64 right)
{
    checks++;
    if (seen == right) return;
    print(name);
    print(" of ");
    print_hex(code[0]);
    print(" is ");
    print_hex(seen);
    show(", right", right);
}

// The last exception. Only aborts and watchpoints have an address.
static void expect(const char *name, u64 syndrome, u64 address)
{
    check(name, READ(esr_el1), syndrome);
    if (READ(esr_el1) == syndrome && (syndrome >> 26 & 0x2e) == 0x24) check(name, READ(far_el1), address);
}

static void invalidate(void)
{
    __asm__ volatile("dsb sy\n tlbi vmalle1\n dsb sy\n isb" : : : "memory");
}

static void set_sctlr(u64 bits, int set)
{
    WRITE(sctlr_el1, set ? READ(sctlr_el1) | bits : READ(sctlr_el1) & ~bits);
    ISB();
}

static void set_up(void)
{
    root[0] = 0x401;
    root[1] = RAM | 0x705;
    root[2] = (u64)middle | 3;
    middle[0] = (u64)leaves | 3;
    leaves[0] = (u64)cells | NORMAL;
    WRITE(vbar_el1, returns);
    WRITE(mair_el1, 0xff00);
    WRITE(tcr_el1, TCR);
    WRITE(ttbr0_el1, root);
    switch_mmu_on();
    set_sctlr(1 << 14, 1); // DZE: EL0 may zero blocks
}

// One instruction of each kind that accesses memory at X0. `element`: the bytes that it must be aligned to, if at all.
static const struct access {
    u32 word;
    u8 bytes, element, writes, always_aligned;
} accesses[] = {
    {0x39400002, 1, 1},         // ldrb w2, [x0]
    {0x79c00002, 2, 2},         // ldrsh w2, [x0]
    {0xb87f6802, 4, 4},         // ldr w2, [x0, xzr]
    {0xf8408402, 8, 8},         // ldr x2, [x0], #8
    {0xf8400802, 8, 8},         // ldtr x2, [x0]
    {0x79000002, 2, 2, 1},      // strh w2, [x0]
    {0xf8000002, 8, 8, 1},      // stur x2, [x0]
    {0x29400c02, 8, 4},         // ldp w2, w3, [x0]
    {0xa9400c02, 16, 8},        // ldp x2, x3, [x0]
    {0xa9000c02, 16, 8, 1},     // stp x2, x3, [x0]
    {0xbd400000, 4, 4},         // ldr s0, [x0]
    {0xfd000000, 8, 8, 1},      // str d0, [x0]
    {0x3dc00000, 16, 16},       // ldr q0, [x0]
    {0x3d800000, 16, 16, 1},    // str q0, [x0]
    {0xad400400, 32, 16},       // ldp q0, q1, [x0]
    {0x4c407000, 16, 1},        // ld1 {v0.16b}, [x0]
    {0x0c407400, 8, 2},         // ld1 {v0.4h}, [x0]
    {0x4c00a400, 32, 2, 1},     // st1 {v0.8h, v1.8h}, [x0]
    {0x0c007800, 8, 4, 1},      // st1 {v0.2s}, [x0]
    {0x4c400800, 64, 4},        // ld4 {v0.4s-v3.4s}, [x0]
    {0x0d208400, 16, 8, 1},     // st2 {v0.d, v1.d}[0], [x0]
    {0x4d40e400, 6, 2},         // ld3r {v0.8h-v2.8h}, [x0]
    {0x48dffc02, 2, 2, 0, 1},   // ldarh w2, [x0]
    {0xc89ffc02, 8, 8, 1, 1},   // stlr x2, [x0]
    {0x885f7c02, 4, 4, 0, 1},   // ldxr w2, [x0]
    {0xc87f0c02, 16, 16, 0, 1}, // ldxp x2, x3, [x0]
    {0xc8037c02, 8, 8, 1, 1},   // stxr w3, x2, [x0]
    {0x88240c02, 8, 8, 1, 1},   // stxp w4, w2, w3, [x0]
};
#define ACCESSES (sizeof accesses / sizeof *accesses)
#define DC_ZVA 0xd50b7420u
