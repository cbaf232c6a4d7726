// Short random programs of arithmetic, conditions, branches, loads and stores: what one instruction leaves in the host's registers
// and flags must not mislead the next one.
#include "board.h"

enum { LENGTH = 24, PAGE = 4096, NEAR = 96 };

volatile struct taken taken;
static u32 code[1024] __attribute__((aligned(PAGE)));
static u64 memory[2 * PAGE / 8] __attribute__((aligned(PAGE)));
static u64 registers[7];

// The bits that a group of instructions has, and those that are chosen (ARM DDI 0487, C4.1); then its registers: Rd, Rn, Ra and Rm.
// In capitals: it may be the zero register. X16 points to where two pages meet.
static const struct group {
    u32 fixed, chosen;
    char names[5];
} groups[] = {
    {0x11000000, 0xe07ffc00, "dn"},   // add and subtract a constant
    {0x71000000, 0x80000c00, "Dn"},   // compare with a small one
    {0x12000000, 0xe01f3c00, "dN"},   // logic with a constant
    {0x72800000, 0x803fffe0, "D"},    // MOVK
    {0x12800000, 0xc0000060, "D"},    // small constants
    {0x13000000, 0x401f7c00, "DN"},   // bit fields
    {0x93400000, 0x203ffc00, "DN"},
    {0x13800000, 0x00007c00, "DN-M"}, // EXTR
    {0x0a000000, 0xe0e07c00, "DN-M"}, // logic
    {0x0a000000, 0xe0200000, "DN-M"},
    {0x0b000000, 0xe0407c00, "DN-M"}, // add and subtract
    {0x2b000000, 0xc0000000, "DN-M"},
    {0x0b200000, 0xe000ec00, "dn-M"},
    {0x1a000000, 0xe0000000, "DN-M"}, // with carry
    {0x3a400000, 0xc000f80f, "-N-M"}, // conditional comparisons
    {0x1a800000, 0xc000f400, "DN-M"}, // conditional selections
    {0x1ac02000, 0x80000c00, "DN-M"}, // shifts
    {0x1ac00800, 0x80000400, "DN-M"}, // divisions
    {0x5ac00000, 0x80001400, "DN"},   // reverse and count
    {0x1b000000, 0x80008000, "DNAM"}, // multiplications
    {0x9b200000, 0x00808000, "DNAM"},
    {0x54000040, 0x0000000f, ""},     // branches over one instruction
    {0x34000040, 0x81000000, "D"},
    {0x36000040, 0x81f80000, "D"},
    {0xd51b4200, 0x00200000, "D"},    // NZCV
    {0x381f0200, 0xc040f000, "D"},    // loads and stores
    {0x389f0200, 0x4040f000, "D"},
    {0x293e1600, 0x80418003, ""},     // of pairs
    {0x3c9f0200, 0x0040f000, "d"},    // of vectors
    {0x4c002200, 0x00408003, ""},
    {0x4e208400, 0x20c00000, "dn-m"}, // sums of vectors, and parts of them
    {0x4e041c00, 0x00180000, "dN"},
    {0x0e043c00, 0x00180000, "Dn"},
};

static u32 instruction(void)
{
    static const u8 places[] = {0, 5, 10, 16};
    const struct group *group = &groups[xorshift() % (sizeof groups / sizeof *groups)];
    u32 word = group->fixed | (xorshift() & group->chosen);
    for (u32 at = 0; group->names[at]; at++) {
        u32 number = xorshift() % 13;
        if (group->names[at] != '-') word |= (number == 12 && group->names[at] < 'a' ? 31 : number % 6) << places[at];
    }
    return word;
}

// Each half is often at the end of a range.
static u64 operand(void)
{
    static const u32 ends[] = {0, 0, 1, 0x7fffffff, 0x80000000, 0xffffffff};
    u64 chance = xorshift();
    return chance % 4 == 0 ? xorshift() : (u64)ends[(chance >> 8) % 6] << 32 | ends[(chance >> 24) % 6];
}

int main(void)
{
    // Without the MMU, accesses would have to be aligned.
    static volatile u64 root[512] __attribute__((aligned(PAGE))) = {0x401, RAM | 0x705};
    WRITE(mair_el1, 0xff00);
    WRITE(tcr_el1, 1 << 23 | 0x3519);
    WRITE(ttbr0_el1, root);
    switch_mmu_on();
    u64 hash = 0;
    for (u32 round = 0; round < 1500; round++) {
        for (u32 at = 0; at < LENGTH; at++) code[at] = instruction();
        code[LENGTH] = code[LENGTH + 1] = 0xd65f03c0u; // ret
        synchronize(code, 4 * (LENGTH + 2));
        // Several times, so that blocks are linked and both ways of a branch are taken.
        for (u32 run = 0; run < 6; run++) {
            for (u32 at = 0; at < 7; at++) registers[at] = operand();
            register u64 x16 __asm__("x16") = (u64)memory + PAGE - 16 + xorshift() % 32;
            __asm__ volatile(
                "ldp x0, x1, [%0]\n ldp x2, x3, [%0, #16]\n ldp x4, x5, [%0, #32]\n ldr x6, [%0, #48]\n msr nzcv, x6\n"
                "blr %1\n"
                "stp x0, x1, [%0]\n stp x2, x3, [%0, #16]\n stp x4, x5, [%0, #32]\n mrs x6, nzcv\n str x6, [%0, #48]\n"
                :
                : "r"(registers), "r"(code), "r"(x16)
                : "x0", "x1", "x2", "x3", "x4", "x5", "x6", "x30", "memory", "cc");
            for (u32 at = 0; at < 7; at++) hash = mix(hash, registers[at]);
        }
        for (u32 at = (PAGE - NEAR) / 8; at < (PAGE + NEAR) / 8; at++) hash = mix(hash, memory[at]);
    }
    show("hash", hash);
    show("exceptions", taken.count);
    return 0;
}
