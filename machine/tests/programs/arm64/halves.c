// Long blocks that move values between integer registers, vector registers and memory, and fault in between. The engine leaves out
// loads and stores of vector registers that it thinks nobody needs (patch `vectors`).
#include "board.h"

#define LENGTH 60

volatile struct taken taken;
static u32 code[1024] __attribute__((aligned(4096)));
// Four vector registers, four integer registers, and what the instructions load and store.
static u64 values[14] __attribute__((aligned(4096)));

// Of each instruction: which of d, n and m are vector registers (V) or integer registers (X), and which other bits may be set.
static const struct {
    u32 word;
    char registers[4];
    u32 any;
} kinds[] = {
    {0x9e670000, "VX", 0},           // fmov d, x
    {0x1e270000, "VX", 0},           // fmov s, w
    {0x9e660000, "XV", 0},           // fmov x, d
    {0x1e260000, "XV", 0},           // fmov w, s
    {0x9eaf0000, "VX", 0},           // fmov v.d[1], x
    {0x9eae0000, "XV", 0},           // fmov x, v.d[1]
    {0x1e604000, "VV", 0},           // fmov d, d
    {0x4e041c00, "VX", 3 << 19},     // ins v.s[], w
    {0x4e011c00, "VX", 15 << 17},    // ins v.b[], w
    {0x0e043c00, "XV", 3 << 19},     // umov w, v.s[]
    {0x0e023c00, "XV", 7 << 18},     // umov w, v.h[]
    {0x0e040400, "VV", 0x40180000},  // dup v, v.s[]
    {0x2f00e400, "V", 1 << 30},      // movi v, #0
    {0x0ea08400, "VVV", 0},          // add v.2s
    {0x0e208400, "VVV", 0x60800000}, // add, sub
    {0x0e201c00, "VVV", 0x60c00000}, // and, bic, orr, orn, eor, bsl, bit, bif
    {0x0f205400, "VV", 0x601f0000},  // shl, sli
    {0x0f200400, "VV", 0x601f1000},  // sshr, ushr, ssra, usra
    {0x2e208c00, "VVV", 1 << 30},    // cmeq
    {0x0e803800, "VVV", 1 << 30},    // zip1
    {0x0e000000, "VVV", 1 << 30},    // tbl
    {0x4e284800, "VV", 0},           // aese
    {0x1e602800, "VVV", 0},          // fadd d
    {0xfd403220, "V", 1 << 10},      // ldr d, [x17, #96 or #104]
    {0xfd003220, "V", 1 << 10},      // str d, the same
    {0x3dc01a20, "V", 0},            // ldr q, [x17, #96]
    {0x3d801a20, "V", 0},            // str q, the same
    {0xf9403220, "X", 1 << 10},      // ldr x, the same
    {0xf90001e0, "X", 0},            // str x, [x15]: a fault
};

static u32 instruction(void)
{
    u64 chance = xorshift();
    u32 kind = (chance >> 32) % (sizeof kinds / sizeof *kinds), word = kinds[kind].word | (xorshift() & kinds[kind].any);
    for (u32 at = 0; at < 3 && kinds[kind].registers[at]; at++, chance >>= 2) {
        // 0, 1, 16 and 17: the engine keeps two of them in one place.
        u32 number = kinds[kind].registers[at] == 'V' ? (chance & 1) | (chance & 2) << 3 : chance & 3;
        word |= number << (at == 2 ? 16 : 5 * at);
    }
    return word;
}

int main(void)
{
    u64 hash = 0;
    for (u32 round = 0; round < 1500; round++) {
        for (u32 at = 0; at < LENGTH; at++) code[at] = instruction();
        code[LENGTH] = 0xd65f03c0u; // ret
        synchronize(code, 4 * (LENGTH + 1));
        for (u32 at = 0; at < 14; at++) values[at] = xorshift();
        register u64 x15 __asm__("x15") = NOWHERE;
        register u64 x16 __asm__("x16") = (u64)code;
        register u64 x17 __asm__("x17") = (u64)values;
        __asm__ volatile(
            "ldp q0, q1, [x17]\n ldp q16, q17, [x17, #32]\n ldp x0, x1, [x17, #64]\n ldp x2, x3, [x17, #80]\n"
            "blr x16\n"
            "stp q0, q1, [x17]\n stp q16, q17, [x17, #32]\n stp x0, x1, [x17, #64]\n stp x2, x3, [x17, #80]\n"
            : "+r"(x15), "+r"(x16), "+r"(x17)
            :
            : "x0", "x1", "x2", "x3", "x30", "memory", "cc");
        for (u32 at = 0; at < 14; at++) hash = (hash ^ hash >> 32) * 0x100000001b3ul + values[at];
    }
    show("hash", hash);
    show("faults", taken.count);
    return 0;
}
