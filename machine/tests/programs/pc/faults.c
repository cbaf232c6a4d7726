// Two vCPUs take page faults, and check each of them.
#include "several.h"

volatile u64 seed = 0x5eed5eed5eed5eed;
enum { OWN_STACKS, SHARED_STACKS, DOUBLE_FAULTS, TRIPLE_FAULTS };
#define UNMAPPED (1ul << 30)
#define SHARED 0x400000
#define BOOTS AT(u32, 0x500000)

// Skips a load of two bytes, and adds the error code and 1 to R15.
__attribute__((naked)) static void skips(void) { __asm__ volatile("add (%rsp), %r15\n inc %r15\n add $8, %rsp\n addq $2, (%rsp)\n iretq"); }
__attribute__((naked)) static void is_wrong(void) { __asm__ volatile("mov $0x3f8, %dx\n mov $'-', %al\n out %al, %dx\n hlt"); }

void other(void)
{
    const u64 address = UNMAPPED + me();
    // A shared stack begins in a page of its own, so a delivery is blocked half way.
    const u64 stack = seed == SHARED_STACKS ? SHARED + (me() ? 0x800 : 0x1010) : 0x600000 + me() * 0x100000;

    enable_apic();
    for (u64 round = 1;; round++) {
        register u64 count __asm__("r15") = 0;
        u64 found;

        for (volatile int work = 0; work < 300; work++) {}
        __asm__ volatile("xchg %[stack], %%rsp\n mov (%%rax), %%ecx\n xchg %[stack], %%rsp\n mov %%cr2, %[found]"
                         : "+r"(count), [found] "=r"(found) : "a"(address), [stack] "d"(stack) : "rcx", "memory");
        if (count != 1 || found != address) put('-');
        if (round == 500) put('+');
    }
}

int main(void)
{
    map_chipset();
    if (BOOTS++) for (put('r');;) __asm__ volatile("hlt");
    for (int vector = 0; vector < 32; vector++) set_gate(vector, vector == (seed == DOUBLE_FAULTS ? 8 : 14) ? skips : is_wrong);
    if (seed >= DOUBLE_FAULTS) gates[14].flags = 0x0e00; // it is not present
    if (seed == TRIPLE_FAULTS) gates[8].flags = 0x0e00;
    start(1);
    other();
    return 0;
}
