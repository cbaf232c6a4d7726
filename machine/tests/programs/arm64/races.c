// All processors do random things to each other, without locks. What comes of it is undefined, but the same on every host.
#include "several.h"

// The second word, unless it is 0, is a set of actions: all processors do only these, without a rest.
extern u64 seed[2];
static volatile u8 data[17][4096] PAGES;
static volatile u32 code[1024] PAGES = {0xd503201f, 0xd65f03c0}; // nop, ret

void on_interrupt(void)
{
    u32 id = REG(GICC + 0xc);
    WRITE(cntv_ctl_el0, 0);
    data[ME][0] += id;
    REG(GICC + 0x10) = id;
}

static u64 act(u64 random)
{
    u64 a = random >> 8 & 15, b = random >> 12 & 15, c = random >> 16, address = WINDOW + a * 4096;
    if (seed[1] && !(seed[1] >> random % 20 & 1)) return 0;
    switch (random % 20) {
    case 0: return *(volatile u64 *)(address + 4092); // over the end of a page
    case 1: return *(volatile u64 *)(address + 4092) = random;
    case 2: return data[a][4095]++;
    case 3: add((volatile u64 *)data[a], random); break;
    case 4: __asm__ volatile("dc zva, %0" : : "r"(address) : "memory"); break;
    case 5: __asm__ volatile("ldp q0, q1, [%0]\n stp q1, q0, [%1]" : : "r"(address + 4080), "r"(&data[b][4072]) : "memory"); break;
    case 6: return leaves[a] = LEAF(data[b]) | (c % 4 ? 0 : 0x80); // some are read-only
    case 7: __asm__ volatile("tlbi vaae1is, %0" : : "r"(address >> 12)); break;
    case 8: __asm__ volatile("tlbi vmalle1is"); break;
    case 9: __asm__ volatile("at s1e1w, %0\n isb" : : "r"(address)); return READ(par_el1);
    case 10: return code[0] = 0xd2800000 | (c & 0xffff) << 5; // mov x0, #c
    case 11: return ((u64 (*)(u64))code)(0);
    case 12: return REG(GICD + 0xf00) = c;
    case 13: return REG(GICD + (c & 0xffc)) += random >> 32;
    case 14: WRITE(cntv_tval_el0, c % 4000); WRITE(cntv_ctl_el0, 1); break;
    case 15: __asm__ volatile("wfe"); break;
    case 16: return ME && b == 0 ? firmware(CPU_OFF, 0, 0, 0) : start(a);
    case 17: middle[1] = GICC | 3; return REG(WINDOW + (2 << 20) + a * 4096); // a device as a page table
    case 18: if (c % 400 == 0) reset_board(); break;
    case 19: put('0' + ME); break;
    }
    return READ(cntvct_el0);
}

void other(void)
{
    set_up();
    WRITE(cpacr_el1, 3 << 20);
    __asm__ volatile("msr daifclr, #2");
    for (u64 random = mix(seed[0] + ME, READ(cntvct_el0));; random = mix(random + 1, act(random))) {
        if (!seed[1]) work(random >> 52);
    }
}

int main(void)
{
    for (int page = 0; page < 17; page++) leaves[page] = LEAF(data[page]);
    set_up();
    for (int number = 1; number < 8; number++) start(number);
    other();
    return 0;
}
