// As bad.c, with what x86-64-v3 adds. All guests come again in ring 3, where floating point counts less.
#include "board.h"

volatile u64 seed = 0x5eed5eed5eed5eed;
#define DATA ((u64 *)0x200000)
#define FREE ((u64 *)0x400000)
#define FREE_BYTES 0x1000000

// Blocks of 15 times the `filler` and a jump, more than can be known.
static void runs_once(u64 filler)
{
    for (u64 word = 0; word < FREE_BYTES / 8; word++) FREE[word] = word % 16 == 15 ? 0x06eb : filler;
    FREE[FREE_BYTES / 8] = 0xc3;
    for (;;) __asm__ volatile("call *%0" : : "r"(FREE), "D"(DATA) : "memory", "rax");
}

// With the right to use ports.
static void enter_ring_3(void)
{
    static const u64 gdt[] = {0, 0x00af9b000000ffff, 0x00cf93000000ffff, 0x00cff3000000ffff, 0x00affb000000ffff};
    const struct {
        u16 limit;
        const u64 *base;
    } __attribute__((packed)) pointer = {sizeof gdt - 1, gdt};

    __asm__ volatile("lgdt %0\n mov %%rsp, %%rax\n push $0x1b\n push %%rax\n push $0x3002\n push $0x23\n push $1f\n iretq\n 1:"
                     : : "m"(pointer) : "rax", "memory");
}

#define GUEST(what, ...) \
    if (seed == number++) { \
        for (const char *text = ring == 3 ? "in ring 3 " : ""; *text; text++) put(*text); \
        if (ring == 3) enter_ring_3(); \
        for (const char *text = what "\n"; *text; text++) put(*text); \
        __VA_ARGS__; \
    }
// YMM1 has denormal numbers, YMM2 ones, and YMM3 zeroes. R15 counts the rounds.
#define REPEATS(what, code) \
    GUEST(what, __asm__ volatile("xor %%r15d, %%r15d\n 1: .rept 30\n" code "\n .endr\n inc %%r15\n jmp 1b" \
                                 : : "a"(-1l), "D"(DATA), "S"((u8 *)DATA - 2) : "r15"))

static u64 number;

static void guests_of(int ring)
{
    REPEATS("adds vectors", "vpaddb %%ymm1, %%ymm0, %%ymm0")
    REPEATS("shuffles bytes", "vpshufb %%ymm1, %%ymm0, %%ymm0\n vpblendvb %%ymm1, %%ymm2, %%ymm0, %%ymm0")
    REPEATS("fuses the smallest numbers", "vfmadd231ps %%ymm1, %%ymm1, %%ymm1")
    REPEATS("estimates roots", "vcvtdq2ps %%ymm1, %%ymm0\n vrsqrtps %%ymm0, %%ymm0\n vdpps $255, %%ymm1, %%ymm0, %%ymm0")
    REPEATS("gathers over page ends", "vmovdqa %%ymm2, %%ymm4\n vpgatherdd %%ymm4, (%%rsi, %%ymm3), %%ymm0")
    REPEATS("stores vectors with a mask", "vpmaskmovd %%ymm1, %%ymm2, (%%rsi)")
    REPEATS("scatters bits", "pdep %%rax, %%rax, %%rax")
    REPEATS("encrypts", "aesenc %%xmm1, %%xmm0\n vpclmulqdq $0, %%xmm0, %%xmm1, %%xmm4")
    REPEATS("saves vectors", "xsave (%%rdi)\n xrstor (%%rdi)")
    REPEATS("computes with an empty x87", "fadd %%st(1), %%st\n fstp %%st")
    REPEATS("moves the x87 back and forth", ".rept 8\n fwait\n .endr\n emms")
    REPEATS("fuses NaNs over page ends", "vfmadd231ps (%%rsi), %%ymm2, %%ymm1")
    REPEATS("takes a sine", "fld1\n fsin\n fstp %%st")
    GUEST("runs blocks of the x87 once", runs_once(0x1fdd07dd1fdd07dd)) // fldl (%rdi); fstpl (%rdi)
    GUEST("runs blocks of AVX once", runs_once(0x0760fdc50760fdc5)) // vpunpcklbw (%rdi), %ymm0, %ymm0
}

int main(void)
{
    number = 0;
    enable_avx();
    __asm__ volatile("vpcmpeqb %ymm2, %ymm2, %ymm2\n vpsrld $12, %ymm2, %ymm1");
    guests_of(0);
    guests_of(3);
    for (;;) __asm__ volatile("cli\n hlt");
}
