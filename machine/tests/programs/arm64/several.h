// For programs with several processors: the others begin in other(), and all can switch their MMU on.
#include "board.h"

#define CPU_OFF 0x84000002
#define CPU_ON 0xc4000003
#define AFFINITY_INFO 0xc4000004
#define ME (READ(mpidr_el1) & 0xff)
#define PAGES __attribute__((aligned(4096)))
// The entries of `leaves` map the pages from here on.
#define WINDOW 0x80000000ul
#define LEAF(page) ((u64)(page) | 0x707)

volatile struct taken taken;
static u8 stacks[8][8192] PAGES;
static volatile u64 root[512] PAGES, middle[512] PAGES, leaves[512] PAGES;
static u64 vectors;

void other(void), enter_other(void);
__asm__(".text\nenter_other: mov sp, x0\n b other");

static u64 start(u64 number)
{
    return firmware(CPU_ON, number, (u64)enter_other, (u64)stacks[number % 8] + sizeof stacks[0]);
}

// Exceptions, the MMU and this processor's part of the interrupt controller.
static void set_up(void)
{
    if (!vectors) {
        vectors = READ(vbar_el1);
        root[0] = 0x401;
        root[1] = RAM | 0x705;
        root[2] = (u64)middle | 3;
        middle[0] = (u64)leaves | 3;
    }
    WRITE(vbar_el1, vectors);
    WRITE(mair_el1, 0xff00);
    WRITE(tcr_el1, 1 << 23 | 0x3519); // 39 bits, no upper half
    WRITE(ttbr0_el1, root);
    switch_mmu_on();
    REG(GICD) = REG(GICC) = 1;
    REG(GICD + 0x100) = 1 << 27;
    REG(GICC + 4) = 0xf0;
}

static void add(volatile u64 *cell, u64 value)
{
    __asm__ volatile("1: ldaxr x9, [%0]\n add x9, x9, %1\n stlxr w10, x9, [%0]\n cbnz w10, 1b" : : "r"(cell), "r"(value) : "x9", "x10", "memory");
}

static void work(u64 steps)
{
    for (volatile u64 step = 0; step < steps; step++) {}
}
