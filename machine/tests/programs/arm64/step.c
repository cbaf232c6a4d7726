// Software steps (Arm ARM, D2.12): they begin and end with PSTATE.D, however it is changed.
#include "board.h"

volatile struct taken taken;

// Step exceptions, a hash over their syndromes, and how many are wanted.
volatile u64 steps, syndromes, wanted;

// Every other exception lets one instruction run. The last one switches stepping off.
__asm__(".balign 2048\n"
        "stepped: .balign 2048\n"
        ".rept 4\n"
        "b .\n"
        ".balign 128\n"
        ".endr\n"
        "stp x0, x1, [sp, #-32]!\n"
        "stp x2, x3, [sp, #16]\n"
        "b on_step\n"
        ".balign 2048\n"
        "on_step:\n"
        "adrp x0, steps\n"
        "add x0, x0, :lo12:steps\n"
        "ldr x1, [x0]\n"
        "add x1, x1, #1\n"
        "str x1, [x0]\n"
        "mrs x2, spsr_el1\n"
        "bfi x2, x1, #21, #1\n"
        "bic x2, x2, #1 << 20\n" // PSTATE.IL
        "msr spsr_el1, x2\n"
        "adrp x0, syndromes\n"
        "add x0, x0, :lo12:syndromes\n"
        "ldr x2, [x0]\n"
        "mrs x3, esr_el1\n"
        "eor x2, x3, x2, ror #7\n"
        "str x2, [x0]\n"
        "adrp x0, wanted\n"
        "ldr x2, [x0, :lo12:wanted]\n"
        "cmp x1, x2\n"
        "b.lo 1f\n"
        "mrs x0, mdscr_el1\n"
        "bic x0, x0, #1\n"
        "msr mdscr_el1, x0\n"
        "1: ldp x2, x3, [sp, #16]\n"
        "ldp x0, x1, [sp], #32\n"
        "eret\n"
        // The first instructions of a page.
        ".balign 4096\n"
        "at_page: add x0, x0, #1\n"
        "add x0, x0, #1\n"
        "ret\n");
extern char stepped[];
u64 at_page(u64 value);

static void begin(u64 count)
{
    steps = syndromes = 0;
    wanted = count;
    WRITE(mdscr_el1, READ(mdscr_el1) | 1 << 13 | 1); // KDE, SS
    ISB();
}

static void end(const char *name)
{
    WRITE(mdscr_el1, READ(mdscr_el1) & ~1ul);
    ISB();
    __asm__ volatile("msr daifset, #8");
    show(name, steps);
    show("syndromes", syndromes);
}

int main(void)
{
    u64 vectors = READ(vbar_el1);
    WRITE(oslar_el1, 0);
    WRITE(vbar_el1, stepped);
    ISB();
    begin(6);
    __asm__ volatile("msr daifclr, #8\n nop\n nop\n nop\n nop\n nop\n nop" : : : "memory");
    end("cleared");
    // Masked again before the third one.
    begin(100);
    __asm__ volatile("msr daifclr, #8\n nop\n msr daifset, #8\n nop\n nop\n nop\n nop" : : : "memory");
    end("set");
    // The same by way of a register.
    begin(6);
    __asm__ volatile("msr daif, %0\n nop\n nop\n nop\n nop\n nop\n nop" : : "r"(0x1c0ul) : "memory");
    end("written");
    // To EL2, which is not there: the exception level stays, PSTATE.D is taken from SPSR_EL1.
    begin(4);
    __asm__ volatile("adr x0, 1f\n msr elr_el1, x0\n msr spsr_el1, %0\n eret\n 1: nop\n nop\n nop" : : "r"(0x1c9ul) : "x0", "memory");
    end("illegal return");
    begin(2);
    u64 value = 0;
    __asm__ volatile("adr x30, 1f\n msr elr_el1, %1\n msr spsr_el1, %2\n mov x0, #0\n eret\n 1: mov %0, x0"
                     : "=r"(value) : "r"(at_page), "r"(0x1c5ul) : "x0", "x30", "memory");
    end("first of a page");
    show("value", value);
    WRITE(vbar_el1, vectors);
    ISB();
    return 0;
}
