// Everything whose result could tell what the engine remembers or where it stopped, mixed into one number.
#include "board.h"

struct gate gates[256] __attribute__((aligned(16)));
static volatile u64 ticks, sum = 1;
static volatile u32 faults;

static void mix(u64 value) { sum = (sum ^ value) * 0x9e3779b97f4a7c15ul + (sum >> 29); }

struct frame;
__attribute__((interrupt)) static void on_timer(struct frame *frame)
{
    (void)frame;
    ticks++;
    mix(((u64 *)frame)[0]); // where it came
    mix(((u64 *)frame)[2]); // the flags there
    out(0x20, 0x20);
}
// UD2 has two bytes.
__attribute__((interrupt)) static void on_undefined(struct frame *frame)
{
    faults++;
    ((volatile u64 *)frame)[0] += 2;
}

// A procedure that is written anew, and one that writes what it executes next.
static void rewritten(void)
{
    static u8 code[64] __attribute__((aligned(64)));
    static const u8 procedure[] = {0xb8, 0, 0, 0, 0, 0xc3}; // mov $N, %eax; ret
    for (u32 round = 0; round < 20; round++) {
        for (u32 at = 0; at < sizeof procedure; at++) ((volatile u8 *)code)[at] = procedure[at];
        ((volatile u8 *)code)[1] = round;
        u32 value;
        __asm__ volatile("call *%1" : "=a"(value) : "r"(code) : "memory");
        mix(value);
        __asm__ volatile("lea 1f(%%rip), %%rcx\n mov %1, %%eax\n mov %%al, 1(%%rcx)\n nop\n nop\n 1: mov $0, %%eax\n"
                         : "=&a"(value) : "r"(round + 100) : "rcx", "memory");
        mix(value);
    }
}

static void floats(void)
{
    // Doubles as their bits: this file has no registers for them. 0.3, 1.3, 2.3, 5.3; 1.7; 0.3.
    static const u64 some[] = {0x3fd3333333333333, 0x3ff4cccccccccccd, 0x4002666666666666, 0x4015333333333333};
    const u64 x = some[ticks % 4], y = 0x3ffb333333333333, small = some[0];
    u64 results[9];
    __asm__ volatile(
        "fldl %1\n fsin\n fstpl 0(%0)\n fldl %1\n fcos\n fstpl 8(%0)\n fldl %1\n fptan\n fstp %%st\n fstpl 16(%0)\n"
        "fldl %2\n fldl %1\n fpatan\n fstpl 24(%0)\n fldl %2\n fldl %1\n fyl2x\n fstpl 32(%0)\n"
        "fldl %3\n f2xm1\n fstpl 40(%0)\n fldl %2\n fldl %1\n fprem\n fstpl 48(%0)\n fstp %%st\n fldl %2\n fldl %1\n fprem1\n fstpl 56(%0)\n fstp %%st\n"
        "movsd %1, %%xmm0\n divsd %2, %%xmm0\n sqrtsd %%xmm0, %%xmm0\n movsd %%xmm0, 64(%0)\n"
        : : "r"(results), "m"(x), "m"(y), "m"(small) : "memory");
    for (int at = 0; at < 9; at++) mix(results[at]);
    // With the addresses of the last instruction of the x87 and of its operand.
    static u64 area[64] __attribute__((aligned(16)));
    __asm__ volatile("fxsave %0" : "=m"(area));
    for (int at = 0; at < 4; at++) mix(area[at]);
}

// A kernel that clears accessed bits does not always flush: what it reads must not tell what the TLB had.
static void accessed(void)
{
    volatile u64 *table = (u64 *)0x3000;
    for (int page = 8; page < 24; page++) {
        mix(*(volatile u64 *)((u64)page << 21));
        mix(table[page] & 0x20);
        table[page] &= ~0x20ul;
        *(volatile u64 *)((u64)page << 21) = sum;
        mix(table[page] & 0x60);
    }
}

// An entry of a page table is executed before and after the CPU notes there that its page was written to.
static void table_as_code(void)
{
    volatile u64 *directory = (u64 *)0x3000, *table = (u64 *)0x5000;
    const u64 before = directory[31], page = 31ul << 21;
    table[0] = 0x00c3c103; // add %ecx, %eax; ret: and then movslq %ecx, %eax; ret
    directory[31] = (u64)table | 7;
    __asm__ volatile("invlpg (%0)" : : "r"(page) : "memory");
    for (u32 round = 0; round < 2; round++) {
        u64 value = 7;
        __asm__ volatile("call *%1" : "+a"(value) : "r"(table), "c"(5) : "memory");
        mix(value);
        *(volatile u64 *)page = value;
    }
    directory[31] = before;
    __asm__ volatile("invlpg (%0)" : : "r"(page) : "memory");
}

// A loop that stays in the host's registers. Interrupts see the flags of its last round.
static void loop(void)
{
    u64 value = sum, rounds = 3000;
    __asm__ volatile("sti\n nop\n 1: imul $77, %0\n add %0, %0\n lea 1(%0, %1), %0\n dec %1\n jnz 1b\n cli"
                     : "+r"(value), "+r"(rounds) : : "memory", "cc");
    mix(value);
}

// The x87 stays in the host's, also while interrupts come. MMX takes it from there, and so does an instruction that no host executes.
static void old_loop(void)
{
    static u64 area[64] __attribute__((aligned(16)));
    u64 rounds = 100;
    __asm__ volatile("fildq %2\n sti\n nop\n 1: fldpi\n fdivrp\n fld1\n faddp\n fstl %1\n dec %0\n jnz 1b\n cli\n"
                     "fsin\n fstpl %1\n movq %1, %%mm1\n paddw %2, %%mm1\n fxsave %1\n emms"
                     : "+r"(rounds), "+m"(area) : "m"(sum) : "cc");
    for (int at = 0; at < 20; at++) mix(area[at]);
}

int main(void)
{
    set_gate(0x20, on_timer);
    set_gate(6, on_undefined);
    load_gates();
    start_timer(119); // 100 us
    for (u64 round = 1;; round++) {
        rewritten();
        floats();
        accessed();
        table_as_code();
        loop();
        old_loop();
        u32 low, high;
        __asm__ volatile("rdtsc" : "=a"(low), "=d"(high));
        mix(low);
        mix(in(0x40) + in(0x61));
        __asm__ volatile("ud2");
        // Interrupts come right after STI's successor, wherever that goes.
        __asm__ volatile("call 1f\n jmp 2f\n 1: sti\n ret\n 2: nop\n cli" : : : "memory");
        mix(ticks);
        if (round % 4 == 0) __asm__ volatile("sti\n hlt\n cli" : : : "memory");
        if (round % 16 == 0) put_hex(sum ^ faults);
    }
}
