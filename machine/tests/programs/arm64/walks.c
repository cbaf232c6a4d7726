// So many page tables are read that it counts, also to fetch new code behind an invalidation.
#include "board.h"

volatile struct taken taken;
static u64 table[512] __attribute__((aligned(4096)));
static volatile u32 code[1024] __attribute__((aligned(4096)));

int main(void)
{
    WRITE(mair_el1, 0xff);
    WRITE(tcr_el1, 25 | 1ul << 23 | 0x3500); // 39 bits, 4 KiB, cacheable
    table[1] = RAM | 0x701;
    WRITE(ttbr0_el1, table);
    ISB();
    switch_mmu_on();
    for (;;) {
        for (u64 page = 0; page < 300; page++) REG(RAM + page * 4096);
        for (u32 at = 0; at < 6; at++) code[at] = 0xd508871fu; // tlbi vmalle1
        code[6] = 0xd65f03c0u;                                 // ret
        synchronize((void *)code, 28);
        ((void (*)(void))code)();
    }
}
