// Two processors run the same code and write to the same cells. Each has a breakpoint and a watchpoint of its own.
#include "several.h"

enum { ROUNDS = 3000 };
static volatile u64 cells[2], hits[2], done;

// The handler counts breakpoints in the lower half of TPIDR_EL1 and watchpoints in the upper one, and skips the instruction.
extern char counts[], places[];
__asm__(".text\n .balign 2048\n"
        "counts: .skip 0x200\n"
        "mrs x9, esr_el1\n ubfx x9, x9, #28, #1\n lsl x9, x9, #5\n mov x10, #1\n lsl x9, x10, x9\n"
        "mrs x10, tpidr_el1\n add x10, x10, x9\n msr tpidr_el1, x10\n"
        "mrs x9, elr_el1\n add x9, x9, #4\n msr elr_el1, x9\n eret\n"
        "places: nop\n nop\n ret");

static void debug(void)
{
    set_up();
    WRITE(vbar_el1, counts);
    WRITE(tpidr_el1, 0);
    WRITE(oslar_el1, 0);
    WRITE(dbgbvr1_el1, places + 4 * ME);
    WRITE(dbgbcr1_el1, 0x1e3);
    WRITE(dbgwvr2_el1, &cells[ME]);
    WRITE(dbgwcr2_el1, 0x1ff3);
    WRITE(mdscr_el1, 1 << 15 | 1 << 13); // MDE, KDE
    __asm__ volatile("isb\n msr daifclr, #8");
    for (u64 round = 0; round < ROUNDS; round++) {
        // The second processor's breakpoint is reached once, the first one's twice; with the cells it is the other way round.
        __asm__ volatile("bl places\n adr x30, 1f\n cbnz %1, 1f\n b places\n"
                         "1: str xzr, [%0]\n str xzr, [%0, #8]\n str xzr, [%0, #8]"
                         : : "r"(cells), "r"(ME) : "x9", "x10", "x30", "memory");
        work(10);
    }
    hits[ME] = READ(tpidr_el1);
    add(&done, 1);
}

void other(void)
{
    debug();
    firmware(CPU_OFF, 0, 0, 0);
}

int main(void)
{
    set_up();
    start(1);
    debug();
    while (done < 2) {}
    show("first", hits[0]);
    show("second", hits[1]);
    return 0;
}
