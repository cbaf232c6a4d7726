// The floating point that a host may compute itself, on numbers at the borders of where it may: results and flags are the architecture's.
#include "board.h"

volatile struct taken taken;

enum { FLUSH_TO_ZERO = 1 << 24, INEXACT = 1 << 4 };

// With so many bits of exponent and fraction.
static u64 number(int exponent_bits, int fraction_bits)
{
    const u64 most = (1 << exponent_bits) - 1, one = most / 2, all = (1ul << fraction_bits) - 1, chance = xorshift();
    const u64 exponents[] = {0, 1, 2, one - 1, one, one + 1, most - 1, most};
    const u64 fractions[] = {0, 1, all - 1, all, xorshift() & all};
    return ((chance & 1) << exponent_bits | exponents[chance >> 8 & 7]) << fraction_bits | fractions[(chance >> 16) % 5];
}

#define TRY(instruction)                                                                                              \
    __asm__ volatile("dup v0.2d, %3\n dup v1.2d, %3\n dup v2.2d, %4\n dup v3.2d, %5\n msr fpsr, %6\n" instruction "\n" \
                     "mov %0, v0.d[0]\n mov %1, v0.d[1]\n mrs %2, fpsr"                                               \
                     : "=r"(low), "=r"(high), "=r"(flags)                                                             \
                     : "r"(n), "r"(m), "r"(a), "r"(before));                                                          \
    hash = mix(mix(mix(hash, low), high), flags);
#define TWO(name, size) TRY(name " " size "0, " size "1, " size "2")
#define THREE(name, size) TRY(name " " size "0, " size "1, " size "2, " size "3")
#define ALL(size)                                                           \
    TWO("fadd", size) TWO("fsub", size) TWO("fmul", size) TWO("fdiv", size) \
    THREE("fmadd", size) THREE("fmsub", size) THREE("fnmadd", size) THREE("fnmsub", size)

int main(void)
{
    u64 hash = 0, low, high, flags;
    for (u32 round = 0; round < 8000; round++) {
        const u64 chance = xorshift(), before = chance % 8 ? INEXACT : 0;
        WRITE(fpcr, chance >> 8 & 3 ? 0 : chance & (FLUSH_TO_ZERO | 3 << 22));
        u64 n = number(11, 52), m = number(11, 52), a = number(11, 52);
        ALL("d")
        n = n << 32 | number(8, 23), m = m << 32 | number(8, 23), a = a << 32 | number(8, 23);
        ALL("s")
    }
    show("hash", hash);
    return 0;
}
