// Corners of the MMU, of exception returns, of the system registers and of the translator.
#include "attempt.h"

#define LDR 0xf9400002u // ldr x2, [x0]
#define TBI0 (1ul << 37)
enum { TOO_LARGE = 0, UNMAPPED = 4, FORBIDDEN = 12 }; // kinds of faults, to which their level is added

static void set_tcr(u64 value)
{
    WRITE(tcr_el1, value);
    invalidate();
}

// An invalidation names no tag, and reaches the page under all of them.
static void tags(void)
{
    const u64 block = WINDOW + (2 << 20);
    set_tcr(TCR | TBI0);
    middle[1] = RAM | 0x745;
    cells[0] = 1;
    cells[512] = 2;
    for (u64 round = 0; round < 4; round++) {
        leaves[0] = ((u64)cells + round % 2 * 4096) | NORMAL;
        __asm__ volatile("dsb sy\n tlbi vae1, %0\n dsb sy\n isb" : : "r"(WINDOW >> 12) : "memory");
        for (u64 tag = 0; tag < 256; tag += 85) check("tag", attempt(LDR, WINDOW | tag << 56, EL0), 1 + round % 2);
    }
    attempt(LDR, (block + 4096) | 7ul << 56, EL0);
    expect("tagged block", NONE, 0);
    middle[1] = 0;
    __asm__ volatile("dsb sy\n tlbi vae1, %0\n dsb sy\n isb" : : "r"(block >> 12) : "memory");
    attempt(LDR, (block + 4096) | 7ul << 56, EL0);
    expect("tagged block", ABORT(EL0, UNMAPPED + 2), (block + 4096) | 7ul << 56);
}

static void load(const char *name, u64 address, u64 syndrome)
{
    invalidate();
    attempt(LDR, address, EL1);
    expect(name, syndrome, address);
}

static void walks(void)
{
    static volatile u64 top[512] PAGES;
    const u64 second = WINDOW + (2 << 20);
    set_tcr(TCR); // 32 bits of physical addresses
    leaves[1] = 1ul << 32 | NORMAL;
    load("page beyond IPS", WINDOW + 4096, ABORT(EL1, TOO_LARGE + 3));
    middle[1] = 1ul << 32 | 3;
    load("table beyond IPS", second, ABORT(EL1, TOO_LARGE + 2));
    set_tcr(TCR | 5ul << 32);
    leaves[1] = 1ul << 40 | NORMAL;
    load("page beyond the model", WINDOW + 4096, ABORT(EL1, TOO_LARGE + 3));

    middle[1] = ((u64)cells & -(2 << 20)) | 0x1ff705;
    invalidate();
    check("low bits of a block", attempt(LDR, second + (u64)cells % (2 << 20), EL1), cells[0]);

    // HPD0 and TBID0 are of later versions.
    set_tcr(TCR | TBI0 | 1ul << 41 | 1ul << 51);
    root[2] = (u64)middle | 1ul << 62 | 3; // APTable: read-only
    attempt(0xf900001f, WINDOW, EL1);      // str xzr, [x0]
    expect("HPD0", ABORT(EL1, (FORBIDDEN + 3) | WRITES), WINDOW);
    write_code((const u32[]){0xd61f0000}, 1); // br x0
    enter((u64)&code[1] | 9ul << 56, 0, EL1, code);
    expect("TBID0", NONE, 0);

    // With 48 bits there is a level 0, which has no blocks.
    top[0] = (u64)root | 3;
    top[1] = 0x705;
    set_sctlr(1, 0);
    WRITE(ttbr0_el1, top);
    set_tcr(TCR - 9);
    set_sctlr(1, 1);
    load("block at level 0", 1ul << 39 | (u64)cells, ABORT(EL1, UNMAPPED));
}

static void illegal_state(void)
{
    const u64 to_el2 = 0x3c9, illegal = 1 << 20;
    write_code((const u32[]){0xd50040bf}, 1); // msr spsel, #0
    enter(0, 0, to_el2, code);
    expect("illegal return", CLASS(0x0e), 0);
    check("its PSTATE", READ(spsr_el1), illegal | 0x3c5);
    check("its place", READ(elr_el1), (u64)code);
    attempt(NOP, 0, EL0 | illegal);
    expect("PSTATE.IL", CLASS(0x0e), 0);
}

static void registers(void)
{
    // OSDLR_EL1, MDCCINT_EL1, MDCCSR_EL0, OSDTRRX_EL1, OSDTRTX_EL1, OSECCR_EL1, DBGDTRRX_EL0
    static const u32 empty[] = {0xd5301382, 0xd5300202, 0xd5330102, 0xd5300042, 0xd5300342, 0xd5300642, 0xd5330502};
    for (u64 at = 0; at < sizeof empty / sizeof *empty; at++) {
        check("empty register", attempt(empty[at], 0, EL1), 0);
        expect("empty register", NONE, 0);
    }
    attempt(0xd53fe222, 0, EL1); // mrs x2, cntps_ctl_el1
    expect("secure timer", CLASS(0), 0);
    check("PMU in ID_AA64DFR0_EL1", READ(id_aa64dfr0_el1) >> 8 & 15, 0);
    check("PMU in ID_DFR0_EL1", READ(id_dfr0_el1) >> 24 & 15, 0);
}

// The translator removes a branch whose condition it knows, and only then learns that the operand of DUP is a constant.
static void late_constant(void)
{
    u64 lanes;
    __asm__ volatile("isb\n mov %0, #7\n msr nzcv, xzr\n fccmp d0, d0, #0, eq\n dup v0.16b, %w0\n mov %0, v0.d[1]"
                     : "=r"(lanes) : : "cc");
    check("DUP of a constant", lanes, 0x0707070707070707);
}

int main(void)
{
    set_up();
    tags();
    walks();
    illegal_state();
    registers();
    late_constant();
    show("checks", checks);
    return 0;
}
