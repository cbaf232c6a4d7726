// A PC's firmware without devices. As pc.c, it prints "COUNT TEXT" for each typed byte, but keeps the text in memory. For each byte it also
// reads a page that it has never touched. The engine of 0.1.0 sets no accessed bit for that, so later engines compute another state.
#include "../../../machine/tests/programs/pc/board.h"

#define TEXT ((volatile char *)0x200000)
#define PAGE_BYTES 0x200000ul

struct gate gates[256] __attribute__((aligned(16)));

__attribute__((naked)) static void ticked(void) { __asm__ volatile("push %rax\n mov $0x20, %al\n out %al, $0x20\n pop %rax\n iretq"); }

int main(void)
{
    set_gate(0x20, ticked);
    load_gates();
    __asm__ volatile("wrmsr" : : "c"(0x1b), "a"(0xfee00100), "d"(0)); // without its APIC, the vCPU hears the PIC
    start_timer(0);
    for (int count = 0;; count++) {
        while (!(in(0x3fd) & 1)) __asm__ volatile("sti\n hlt\n cli");
        TEXT[count] = in(0x3f8);
        (void)TEXT[(count + 1) * PAGE_BYTES];
        put('1' + count);
        put(' ');
        for (int at = 0; TEXT[at]; at++) put(TEXT[at]);
        put('\n');
    }
}
