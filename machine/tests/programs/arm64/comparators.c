// Hardware breakpoints and watchpoints (Arm ARM, D2.9 and D2.10).
#include "attempt.h"

enum { MDE = 1 << 15, KDE = 1 << 13, MASKED = 1 << 9 };
// In DBGBCR and DBGWCR.
enum { AT_EL1 = 3, AT_EL0 = 5, ANYWHERE = 7, LOADS = 8, STORES = 16, INSTRUCTION = 15 << 5 };
enum { LINKED_TO_5 = 1 << 20 | 5 << 16, CONTEXT = 2 << 20, LINKED_CONTEXT = 3 << 20 };
#define BYTES(bits) ((bits) << 5)
#define BREAKPOINT(pstate) (CLASS(0x30 + ((pstate) >> 2 & 1)) | 0x22)
#define WATCHPOINT(pstate, writes) (CLASS(0x34 + ((pstate) >> 2 & 1)) | 0x22 | (writes) * WRITES)
#define SET(kind, number, value, control) \
    ({ WRITE(dbg##kind##vr##number##_el1, value); WRITE(dbg##kind##cr##number##_el1, control); ISB(); })
#define LDR 0xf9400002u  // ldr x2, [x0]
#define LDTR 0xf8400802u // ldtr x2, [x0]
#define STR 0xf900001fu  // str xzr, [x0]

// Runs five additions at `place`. The breakpoint is in front of number `before`, or nowhere.
static void count(const char *name, const u32 *place, u64 pstate, int before)
{
    const u64 sum = enter(0, 0, pstate, place);
    expect(name, before < 0 ? NONE : BREAKPOINT(pstate), 0);
    check(name, READ(elr_el1), (u64)&place[before < 0 ? 7 : before]);
    if (before != 0) check(name, sum, before < 0 ? 5 : before - 1);
}

static void breakpoints(void)
{
    const u32 add = 0x91000442, *alias = (const u32 *)(WINDOW + 5 * 4096);
    write_code((const u32[]){0xd2800002, add, add, add, add, add}, 6); // mov x2, #0; add x2, x2, #1
    leaves[5] = (u64)code | NORMAL | 0x80;
    count("none", code, EL0, -1);
    for (int at = 0; at < 6; at++) {
        SET(b, 0, &code[at], ANYWHERE | INSTRUCTION);
        count("at EL0", code, EL0, at);
        count("at EL1", code, EL1, at);
        count("masked", code, EL1 | MASKED, -1);
        count("at another address of the code", alias, EL0, -1);
    }
    SET(b, 0, &code[3], AT_EL0 | INSTRUCTION);
    SET(b, 3, &code[4], AT_EL1 | INSTRUCTION);
    SET(b, 4, &alias[2], AT_EL0 | INSTRUCTION);
    count("only for EL0", code, EL0 | MASKED, 3);
    count("only for EL1", code, EL1, 4);
    count("at the other address", alias, EL0, 2);
    WRITE(oslar_el1, 1);
    count("with the OS lock", code, EL0, -1);
    WRITE(oslar_el1, 0);
    WRITE(mdscr_el1, MDE);
    count("without KDE", code, EL1, -1);
    count("EL0 without KDE", code, EL0, 3);
    WRITE(mdscr_el1, KDE);
    count("without MDE", code, EL0, -1);
    WRITE(mdscr_el1, MDE | KDE);

    SET(b, 0, &code[3], AT_EL0 | INSTRUCTION | LINKED_TO_5);
    SET(b, 5, 77, ANYWHERE | INSTRUCTION | LINKED_CONTEXT);
    count("in another context", code, EL0, -1);
    WRITE(contextidr_el1, 77);
    count("in its context", code, EL0, 3);
    SET(b, 5, 77, AT_EL0 | INSTRUCTION | CONTEXT);
    count("a context alone", code, EL0, 0);
    SET(b, 5, 0, 0);

    // PSTATE.D changes on the way.
    write_code((const u32[]){0xd50348ff, NOP, 0xd50348df, NOP, NOP}, 5); // msr daifclr, #8; msr daifset, #8
    for (int run = 0; run < 4; run++) {
        SET(b, 3, &code[run % 2 ? 1 : 4], AT_EL1 | INSTRUCTION);
        enter(0, 0, EL1 | MASKED, code);
        expect("DAIF", run % 2 ? BREAKPOINT(EL1) : NONE, 0);
    }
    SET(b, 3, 0, 0);
}

// Each kind of access ends in front of a watched byte, has it as its last or first one, or begins behind it.
static void accesses_of_a_byte(u64 pstate)
{
    const u64 address = WINDOW + 128;
    for (const struct access *access = accesses; access < accesses + ACCESSES; access++) {
        const u64 bytes[] = {address + access->bytes, address + access->bytes - 1, address, address - 1};
        for (int place = 0; place < 4; place++) {
            for (int writes = 0; writes < 2; writes++) {
                const int fires = (place == 1 || place == 2) && writes == access->writes;
                SET(w, 3, bytes[place] & -8, ANYWHERE | (writes ? STORES : LOADS) | BYTES(1 << bytes[place] % 8));
                cells[16] = 0x1234;
                attempt(access->word, address, pstate);
                expect("byte", fires ? WATCHPOINT(pstate, writes) : NONE, bytes[place]);
                if (fires) check("nothing is written", cells[16], 0x1234);
                if (fires) check("place", READ(elr_el1), (u64)code);
            }
        }
    }
    SET(w, 3, 0, 0);
}

static void watch(const char *name, u32 word, u64 address, u64 pstate, u64 syndrome, u64 fault_address)
{
    attempt(word, address, pstate);
    expect(name, syndrome, fault_address);
}

static void watchpoints(void)
{
    const u64 tagged = WINDOW | 0x5aul << 56;
    SET(w, 0, WINDOW + 64, AT_EL0 | LOADS | STORES | BYTES(255) | 6 << 24);
    watch("in front of a range", LDR, WINDOW + 56, EL0, NONE, 0);
    watch("into a range", LDR, WINDOW + 60, EL0, WATCHPOINT(EL0, 0), WINDOW + 64);
    watch("out of a range", STR, WINDOW + 127, EL0, WATCHPOINT(EL0, 1), WINDOW + 127);
    watch("behind a range", STR, WINDOW + 128, EL0, NONE, 0);
    watch("DC ZVA", DC_ZVA, WINDOW + 64, EL0, WATCHPOINT(EL0, 1), WINDOW + 64);
    watch("a prefetch", 0xf9800000, WINDOW + 64, EL0, NONE, 0);
    watch("only for EL0", LDR, WINDOW + 64, EL1, NONE, 0);
    watch("unprivileged", LDTR, WINDOW + 64, EL1, WATCHPOINT(EL1, 0), WINDOW + 64);
    WRITE(tcr_el1, TCR | 1ul << 37);
    invalidate();
    watch("with a tag", LDR, tagged + 64, EL0, WATCHPOINT(EL0, 0), tagged + 64);

    SET(w, 0, WINDOW, ANYWHERE | LOADS | STORES | BYTES(255) | 20 << 24);
    watch("masked", LDR, WINDOW, EL1 | MASKED, NONE, 0);
    watch("in a large range", LDR, WINDOW + 4000, EL0, WATCHPOINT(EL0, 0), WINDOW + 4000);
    watch("not mapped", LDR, WINDOW + 0x9000, EL0, ABORT(EL0, 7), WINDOW + 0x9000);
    watch("read-only", STR, WINDOW + 5 * 4096, EL0, ABORT(EL0, 15 | WRITES), WINDOW + 5 * 4096);
    watch("not aligned", 0xc85f7c02, WINDOW + 1, EL0, ABORT(EL0, MISALIGNED), WINDOW + 1); // ldxr x2, [x0]
    SET(w, 0, &code[2], AT_EL1 | LOADS | BYTES(15));
    watch("a literal", 0x18000042, 0, EL1, WATCHPOINT(EL1, 0), (u64)&code[2]); // ldr w2, .+8
    SET(w, 0, UART + 24, AT_EL1 | LOADS | BYTES(15));
    watch("a device", 0xb9400002, UART + 24, EL1, WATCHPOINT(EL1, 0), UART + 24); // ldr w2, [x0]
}

int main(void)
{
    set_up();
    WRITE(oslar_el1, 0);
    WRITE(mdscr_el1, MDE | KDE);
    breakpoints();
    accesses_of_a_byte(EL0);
    accesses_of_a_byte(EL1);
    watchpoints();
    show("checks", checks);
    return 0;
}
