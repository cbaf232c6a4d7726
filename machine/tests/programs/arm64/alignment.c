// Alignment faults (Arm ARM, B2.5.2) and SP alignment faults (D1.8.2). QEMU has few of the former and none of the latter.
#include "attempt.h"

enum { SCTLR_M = 1, SCTLR_A = 2, SCTLR_SA = 8, SCTLR_SA0 = 16 };

// Each kind of access at each place in 16 bytes.
static void access_all(const char *name, u64 base, int checked, u64 pstate)
{
    for (const struct access *access = accesses; access < accesses + ACCESSES; access++) {
        for (u64 address = base; address <= base + 16; address++) {
            const int faults = (checked || access->always_aligned) && address % access->element;
            attempt(access->word, address, pstate);
            expect(name, faults ? ABORT(pstate, MISALIGNED | access->writes * WRITES) : NONE, address);
        }
    }
}

static void zero(const char *name, u64 address, int faults)
{
    cells[0] = 1;
    attempt(DC_ZVA, address + 8, EL1);
    expect(name, faults ? ABORT(EL1, MISALIGNED | WRITES) : NONE, address + 8);
    check(name, cells[0], faults);
}

static void memory_types(void)
{
    const u64 device = WINDOW + 2 * 4096, with_code = WINDOW + 4 * 4096;
    leaves[1] = ((u64)cells + 4096) | NORMAL;
    leaves[2] = (u64)cells | DEVICE;
    leaves[3] = ((u64)cells + 4096) | DEVICE;
    leaves[4] = (u64)code | NORMAL;
    access_all("normal", WINDOW, 0, EL0);
    access_all("two normal pages", WINDOW + 4096 - 16, 0, EL1);
    access_all("device", device, 1, EL0);
    access_all("two device pages", device + 4096 - 16, 1, EL1);
    zero("normal", WINDOW, 0);
    zero("device", device, 1);
    attempt(0xb9400002, UART + 2, EL1); // ldr w2, [x0]
    expect("UART", ABORT(EL1, MISALIGNED), UART + 2);
    cells[0] = 0x0807060504030201;
    check("device", attempt(0x79400002, device + 2, EL1), 0x0403); // ldrh w2, [x0]

    set_sctlr(SCTLR_A, 1);
    access_all("SCTLR.A", WINDOW + 4096 - 16, 1, EL0);
    access_all("SCTLR.A beside code", with_code + 2048, 1, EL1); // the engine splits such stores into bytes
    zero("SCTLR.A", WINDOW, 0);
    set_sctlr(SCTLR_A | SCTLR_M, 0);
    access_all("without the MMU", (u64)cells, 1, EL1);
    zero("without the MMU", (u64)cells, 1);
    set_sctlr(SCTLR_M, 1);

    // The monitor has this address, but for a smaller size.
    write_code((const u32[]){0x085f7c02, 0xc8037c02}, 2); // ldxrb w2, [x0]; stxr w3, x2, [x0]
    enter(WINDOW + 1, 0, EL1, code);
    expect("monitored", ABORT(EL1, MISALIGNED | WRITES), WINDOW + 1);
}

// What instructions do with SP. X0 is where it began, X1 is 8.
static const struct use {
    u32 word;
    enum { ADDS, ACCESSES_AND_ADDS, FROM_X0, ROUNDS_X0 } kind;
    int bytes;
} uses[] = {
    {0x910043ff, ADDS, 16},               // add sp, sp, #16
    {0xd10023ff, ADDS, -8},               // sub sp, sp, #8
    {0x110023ff, ADDS, 8},                // add wsp, wsp, #8
    {0x8b2163ff, ADDS, 8},                // add sp, sp, x1
    {0xf10023ff, ADDS, 0},                // cmp sp, #8
    {0xf98003e0, ADDS, 0},                // prfm pldl1keep, [sp]
    {0x14000001, ADDS, 0},                // b .+4
    {0x54000020, ADDS, 0},                // b.eq .+4
    {0xb9401882, ADDS, 0},                // ldr w2, [x4, #24]: a device
    {0x9100001f, FROM_X0, 0},             // mov sp, x0
    {0x9100201f, FROM_X0, 8},             // add sp, x0, #8
    {0x927cec1f, ROUNDS_X0, 0},           // and sp, x0, #-16
    {0xf94007e2, ACCESSES_AND_ADDS, 0},   // ldr x2, [sp, #8]
    {0xf8616be2, ACCESSES_AND_ADDS, 0},   // ldr x2, [sp, x1]
    {0xc85f7fe2, ACCESSES_AND_ADDS, 0},   // ldxr x2, [sp]
    {0xc8037fe2, ACCESSES_AND_ADDS, 0},   // stxr w3, x2, [sp]
    {0xc8dfffe2, ACCESSES_AND_ADDS, 0},   // ldar x2, [sp]
    {0xf81f8fe2, ACCESSES_AND_ADDS, -8},  // str x2, [sp, #-8]!
    {0xa9bf0fe2, ACCESSES_AND_ADDS, -16}, // stp x2, x3, [sp, #-16]!
    {0xa8c08fe2, ACCESSES_AND_ADDS, 8},   // ldp x2, x3, [sp], #8
    {0x0cdf73e0, ACCESSES_AND_ADDS, 8},   // ld1 {v0.8b}, [sp], #8
    {0x0dc103e0, ACCESSES_AND_ADDS, 8},   // ld1 {v0.b}[0], [sp], x1
};
enum { LENGTH = 8 };

// The engine knows whether SP is aligned when it translates. So the same code runs several times, with both kinds of SP.
static void stack_pointer(u64 pstate, int checked)
{
    const struct use *chosen[LENGTH];
    u32 words[1 + LENGTH];
    words[0] = 0xd2b00024; // mov x4, #WINDOW + 0x10000
    for (int at = 0; at < LENGTH; at++) {
        chosen[at] = &uses[xorshift() % (sizeof uses / sizeof *uses)];
        words[1 + at] = chosen[at]->word;
    }
    write_code(words, 1 + LENGTH);
    for (int run = 0; run < 4; run++) {
        const u64 first = WINDOW + 2048 + 8 * run;
        u64 sp = first, at = 0;
        for (; at < LENGTH && !(checked && chosen[at]->kind == ACCESSES_AND_ADDS && sp % 16); at++) {
            sp = (chosen[at]->kind == FROM_X0 ? first : chosen[at]->kind == ROUNDS_X0 ? first & -16 : sp) + chosen[at]->bytes;
        }
        enter(first, 8, pstate, code);
        expect("SP", at < LENGTH ? CLASS(0x26) : NONE, 0);
        check("place", READ(elr_el1), (u64)&code[at < LENGTH ? 1 + at : 2 + LENGTH]);
        check("value", READ(sp_el0), sp);
    }
}

// One block changes to SP_EL0, which is aligned or not.
static void other_stack_pointer(void)
{
    write_code((const u32[]){0xd50040bf, 0xf94003e2}, 2); // msr spsel, #0; ldr x2, [sp]
    for (int run = 0; run < 6; run++) {
        enter(WINDOW + 8 * run, 0, EL1 | 1, code);
        expect("SPSel", run % 2 ? CLASS(0x26) : NONE, 0);
    }
}

int main(void)
{
    set_up();
    memory_types();
    leaves[16] = UART | DEVICE;
    for (int round = 0; round < 8; round++) {
        const int at_el0 = round & 1, at_el1 = round & 2;
        set_sctlr(SCTLR_SA0, at_el0);
        set_sctlr(SCTLR_SA, at_el1);
        for (int program = 0; program < 20; program++) {
            stack_pointer(EL0, at_el0);
            stack_pointer(EL1, at_el1);
        }
    }
    other_stack_pointer();
    show("checks", checks);
    return 0;
}
