// What the programs system_*.c share: rings, a record of each exception, and checks. The test writes into the ROM which group of
// checks it repeats. A round prints a '+', and a check that fails prints its line.
#include "board.h"

struct gate gates[256] __attribute__((aligned(16)));
volatile u64 seed = 0x5eed5eed5eed5eed;

enum { DB = 1, BP = 3, UD = 6, TS = 10, NP = 11, SS = 12, GP = 13, PF = 14, AC = 17, NONE = 256 };
enum { FLAG_TF = 0x100, FLAG_DF = 0x400, FLAG_RF = 0x10000, FLAG_VM = 0x20000, FLAG_AC = 0x40000 };
enum { PRESENT = 1, WRITABLE = 2, USER = 4, ACCESSED = 0x20, DIRTY = 0x40, LARGE = 0x80, GLOBAL = 0x100, OPEN = 7 };

#define ROOT ((volatile u64 *)0x1000)
#define POINTERS ((volatile u64 *)0x2000)
#define DIRECTORY ((volatile u64 *)0x3000)
// TABLE maps the pages from PAGED on: none at first.
#define TABLE ((volatile u64 *)0x5000)
#define PAGED 0x20000000ul
#define FREE 0x400000ul
#define NOT_CANONICAL 0x800000000000ul

u64 descriptors[16] = {
    [0x08 / 8] = 0x00af9b000000ffff, // ring 0: code of 64 bits, data, code of 32 bits
    [0x10 / 8] = 0x00cf93000000ffff,
    [0x18 / 8] = 0x00cf9b000000ffff,
    [0x20 / 8] = 0x00cffb000000ffff, // ring 3, in the order of SYSRET: code of 32 bits, data, code of 64 bits
    [0x28 / 8] = 0x00cff3000000ffff,
    [0x30 / 8] = 0x00affb000000ffff,
    // 0x38 is the task state segment. The places from 0x48 on are free.
};
// RSP0 and the first stack of the IST; no port is allowed.
static u32 task[26] = {[1] = 0x80000, [9] = 0x70000, [25] = 104 << 16};

// The last exception that ended a TRY, and the address of that TRY's label 1.
volatile struct { u64 vector, error, rip, cs, flags, rsp, ss, handler_ss; } fault;
volatile u64 label;
// #DB ends no TRY. Its handler notes it here, and returns with RF.
volatile struct { u64 rip, dr6, flags, dr7; } traps[16];
volatile u64 trap_count;

__asm__(".balign 16\n entries:\n"
        ".set vector, 0\n .rept 32\n .balign 16\n"
        ".if ((0x27d00 >> vector) & 1) == 0\n push $0\n .endif\n push $vector\n jmp on_fault\n"
        ".set vector, vector + 1\n .endr\n"
        "on_fault: .irp at, 0, 8, 16, 24, 32, 40, 48\n popq fault + \\at\n .endr\n mov %ss, fault + 56\n"
        "mov $0x10, %eax\n mov %eax, %ss\n mov %eax, %ds\n mov %eax, %es\n mov %r14, %rsp\n push $2\n popf\n jmp *%r15\n"
        "on_debug: push %rax\n push %rcx\n mov trap_count, %rcx\n incq trap_count\n and $15, %ecx\n shl $5, %ecx\n"
        "mov 16(%rsp), %rax\n mov %rax, traps(%rcx)\n mov %dr6, %rax\n mov %rax, traps + 8(%rcx)\n"
        "mov 32(%rsp), %rax\n mov %rax, traps + 16(%rcx)\n mov %dr7, %rax\n mov %rax, traps + 24(%rcx)\n"
        "xor %eax, %eax\n mov %rax, %dr6\n orl $0x10000, 32(%rsp)\n pop %rcx\n pop %rax\n iretq");
extern char entries[32][16], on_debug[];

// Goes on in ring 0 behind `code`, which gets `a` in RAX and `b` in RBX, whether it ends or faults. Gives the vector, or NONE.
#define TRY(code, a, b) \
    ({ \
        u64 rax = (u64)(a), rbx = (u64)(b); \
        fault.vector = NONE; \
        trap_count = 0; \
        __asm__ volatile("movq $1f, label\n mov $9f, %%r15d\n mov %%rsp, %%r14\n" code "\n .code64\n 1:\n 9:" \
                         : "+a"(rax), "+b"(rbx) : : "rcx", "rdx", "rsi", "rdi", "rbp", "r11", "r14", "r15", "memory", "cc"); \
        result = rbx; \
        fault.vector; \
    })
// RBX after the last TRY.
static u64 result __attribute__((unused));
// The code goes on in ring 3, with these flags. Only an exception leads back.
#define RING3(flags) "push $0x2b\n push $0x60000\n push $" #flags "\n push $0x33\n push $8f\n iretq\n 8:"
// The instruction at label 1 raises this exception with this error code.
#define FAULTS(vector, error_code, code, a, b) CHECK(TRY(code, a, b) == vector && fault.error == (error_code) && fault.rip == label)

#define READ(name) ({ u64 value; __asm__ volatile("mov %%" #name ", %0" : "=r"(value) : : "memory"); value; })
#define WRITE(name, value) __asm__ volatile("mov %0, %%" #name : : "r"((u64)(value)) : "memory")

#define CHECK(condition) check(condition, __LINE__)
static __attribute__((noinline, unused)) void check(int good, int line)
{
    if (good) return;
    for (const char *text = "line "; *text; text++) put(*text);
    for (int unit = 100; unit; unit /= 10) put('0' + line / unit % 10);
    put('\n');
}

static inline void write_msr(u32 number, u64 value)
{
    __asm__ volatile("wrmsr" : : "c"(number), "a"((u32)value), "d"((u32)(value >> 32)) : "memory");
}

static inline void invalidate(u64 address) { __asm__ volatile("invlpg (%0)" : : "r"(address) : "memory"); }

static inline void map(u32 page, u64 entry)
{
    TABLE[page] = entry;
    invalidate(PAGED + page * 4096);
}

static inline u64 segment(u64 base, u64 limit, u64 type)
{
    return limit | (base & 0xffffff) << 16 | type << 40 | base >> 24 << 56;
}

static inline void load_task(void)
{
    descriptors[0x38 / 8] = segment((u64)task, sizeof task - 1, 0x89);
    __asm__ volatile("ltr %w0" : : "r"(0x38) : "memory");
}

static inline _Noreturn void repeat(void (*group)(void))
{
    struct { u16 limit; u64 base; } __attribute__((packed)) table = {sizeof descriptors - 1, (u64)descriptors};
    __asm__ volatile("lgdt %0" : : "m"(table));
    load_task();
    for (int vector = 0; vector < 32; vector++) set_gate(vector, entries[vector]);
    set_gate(DB, on_debug);
    load_gates();
    DIRECTORY[PAGED >> 21] = (u64)TABLE | OPEN;
    invalidate(PAGED);
    for (;;) {
        group();
        put('+');
    }
}
