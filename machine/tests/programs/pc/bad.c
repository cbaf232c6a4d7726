// Guests that nobody wants: each does for ever what costs an emulated processor most. The test writes into the ROM which.
#include "board.h"

struct gate gates[256] __attribute__((aligned(16)));
volatile u64 seed = 0x5eed5eed5eed5eed;
static volatile u64 resume;
static u64 upper[512] __attribute__((aligned(4096)));
static u64 middle[512] __attribute__((aligned(4096)));
static u64 pages[512] __attribute__((aligned(4096)));
static u8 code[8192] __attribute__((aligned(4096)));
static u8 area[1024] __attribute__((aligned(64)));

#define RET 0xc3
#define NOP 0x90
#define UPPER 0xffffff8000000000ul
// What is free of the 64 MiB.
#define FREE ((u8 *)0x400000)
#define FREE_BYTES 0x3c00000ul
// A gigabyte of pages: each of its addresses is one of the 2 MiB at FREE.
#define MANY 0x80000000ul
#define UNMAPPED 0xc0000000ul
// Mapped, but no memory is there.
#define NOWHERE 0x30000000ul

#define FOREVER(...) for (;;) __asm__ volatile(__VA_ARGS__)
#define READ(register) ({ u64 value_; __asm__ volatile("mov %%" #register ", %0" : "=r"(value_)); value_; })
#define WRITE(register, value) __asm__ volatile("mov %0, %%" #register : : "r"((u64)(value)) : "memory")
#define WRITE_MSR(number, value) \
    __asm__ volatile("wrmsr" : : "c"(number), "a"((u32)(u64)(value)), "d"((u32)((u64)(value) >> 32)) : "memory")

static void print(const char *text) { while (*text) put(*text++); }

static void map(void)
{
    for (u32 entry = 0; entry < 512; entry++) {
        middle[entry] = (u64)pages | 7;
        pages[entry] = ((u64)FREE + entry * 4096) | 0x167;
        upper[entry] = (u64)middle | 7; // all 512 GiB
    }
    ((u64 *)0x1000)[511] = (u64)upper | 7; // start.S made the tables
    ((u64 *)0x2000)[2] = (u64)middle | 7;
    WRITE(cr3, READ(cr3));
}

// Handlers that skip the two bytes that were not executed, return, or go on elsewhere.
__attribute__((naked)) static void skips(void) { __asm__ volatile("addq $2, (%rsp)\n iretq"); }
__attribute__((naked)) static void skips_fault(void) { __asm__ volatile("add $8, %rsp\n addq $2, (%rsp)\n iretq"); }
__attribute__((naked)) static void returns(void) { __asm__ volatile("iretq"); }
__attribute__((naked)) static void leaves(void) { __asm__ volatile("mov $0x8f000, %esp\n jmp *resume"); }
__attribute__((naked)) static void ends_interrupt(void)
{
    __asm__ volatile("push %rax\n mov $0x20, %al\n out %al, $0x20\n pop %rax\n iretq");
}

static void adds(void) { FOREVER("add $1, %%rax" : : : "rax"); }

// mov %al, (%rsi) before a NOP or at a distance, and back.
static void rewrites(void)
{
    static const u8 loop[] = {0x88, 0x06, NOP, 0xeb, 0xfb};
    for (u32 at = 0; at < sizeof loop; at++) code[at] = loop[at];
    __asm__ volatile("jmp *%2" : : "a"(NOP), "S"(code + 2), "r"(code) : "memory");
}
static void stores_beside(void)
{
    static const u8 loop[] = {0x88, 0x06, 0xeb, 0xfc};
    for (u32 at = 0; at < sizeof loop; at++) code[at] = loop[at];
    __asm__ volatile("jmp *%2" : : "a"(NOP), "S"(code + 2048), "r"(code) : "memory");
}

// One page of code runs at very many addresses, and is written to afterwards.
static void aliases(void)
{
    for (u64 first = 0;; first += 1 << 15) {
        for (u32 at = 0; at < 4096; at++) FREE[at] = RET;
        for (u64 alias = first; alias < first + (1 << 15); alias++) {
            ((void (*)(void))(UPPER + (alias << 21 & 0x7fffffffff) + alias % 4096))();
        }
    }
}

// The same addresses again and again: all of them are known.
static void known_aliases(void)
{
    for (u32 at = 0; at < 4096; at++) FREE[at] = RET;
    for (;;) {
        for (u64 alias = 0; alias < 60000; alias++) ((void (*)(void))(UPPER + (alias << 21) + alias % 4096))();
    }
}

// A large program whose blocks run once: each has @count times these eight bytes, and a jump.
static void runs_once(u64 filler, u32 count)
{
    u64 words = FREE_BYTES / 8, *at = (u64 *)FREE;
    for (u64 word = 0; word < words - 1; word++) at[word] = word % (count + 1) == count ? 0x06eb : filler;
    at[words - 1] = RET;
    for (;;) __asm__ volatile("call *%0" : : "r"(FREE), "D"(area), "S"(area) : "memory", "rax", "rcx");
}

static void thrashes(void)
{
    for (u64 at = 0;; at += 4096 * 257) (void)*(volatile u64 *)(MANY + (at & 0x3fffffff));
}

static void invalidates(void)
{
    for (u64 on = READ(cr4);;) {
        WRITE(cr4, on ^ 0x80); // PGE
        (void)*(volatile u64 *)MANY;
        WRITE(cr4, on);
    }
}
static void invalidates_pages(void)
{
    for (u64 page = 0;; page++) {
        u8 *address = (u8 *)MANY + (page % 512 << 12);
        (void)*(volatile u64 *)address;
        __asm__ volatile("invlpg %0" : : "m"(*address) : "memory");
    }
}
static void invalidates_large_pages(void)
{
    for (;;) {
        (void)*(volatile u64 *)FREE;
        __asm__ volatile("invlpg %0" : : "m"(*FREE) : "memory");
    }
}
static void changes_space(void) { for (u64 space = READ(cr3);;) WRITE(cr3, space); }
static void protects(void) { for (u64 on = READ(cr0);; on ^= 1 << 16) WRITE(cr0, on); }
static void forbids_floats(void) { for (u64 on = READ(cr0);; on ^= 8) WRITE(cr0, on); }

static void undefined(void) { set_gate(6, skips); FOREVER("ud2"); }
static void calls(void) { set_gate(0x80, returns); FOREVER("int $0x80"); }
static void faults(void) { set_gate(14, skips_fault); FOREVER("mov (%0), %%al" : : "D"(UNMAPPED) : "rax"); }
static void steps(void)
{
    set_gate(1, returns);
    __asm__ volatile("pushf\n orl $0x100, (%rsp)\n popf");
    adds();
}
static void system_calls(void)
{
    void *target;
    __asm__ volatile("lea 1f(%%rip), %0\n jmp 2f\n 1: jmp *%%rcx\n 2:" : "=r"(target));
    WRITE_MSR(0xc0000081, 8ul << 32);
    WRITE_MSR(0xc0000082, target);
    FOREVER("syscall" : : : "rcx", "r11");
}
static void jumps_nowhere(void)
{
    set_gate(6, leaves);
    __asm__ volatile("lea 1f(%%rip), %%rax\n mov %%rax, %0\n 1: jmp *%1" : "=m"(resume) : "r"(NOWHERE) : "rax", "memory");
}

static void polls(void) { for (;;) in(0x3fd); }
static void clock(void) { FOREVER("rdtsc" : : : "rax", "rdx"); }
static void timers(void) { for (;;) out(0x40, 1); }
// At a second that no minute has, of any minute and hour.
static void alarms(void)
{
    for (u8 place = 1; place <= 5; place += 2) {
        out(0x70, place);
        out(0x71, place == 1 ? 0x60 : 0xff);
    }
    for (;;) out(0x71, 0xff);
}
static void interrupts(void)
{
    set_gate(0x20, ends_interrupt);
    start_timer(2);
    FOREVER("sti\n hlt");
}

static void misaligned(void)
{
    for (u64 at = MANY + 4092;; at = MANY + (at + 4096 - MANY) % (1 << 20)) {
        __asm__ volatile("mov (%0), %%rax\n mov %%rax, (%0)" : : "r"(at) : "rax", "memory");
    }
}

// Numbers of which a processor does not think.
#define SMALL "mov $7, %%eax\n movd %%eax, %%xmm1\n shufps $0, %%xmm1, %%xmm1\n mov $0x3fc00000, %%eax\n movd %%eax, %%xmm0\n shufps $0, %%xmm0, %%xmm0\n"
static void small_numbers(void)
{
    __asm__ volatile(SMALL : : : "rax");
    FOREVER("movaps %%xmm1, %%xmm2\n divps %%xmm0, %%xmm2\n sqrtps %%xmm1, %%xmm3\n mulps %%xmm0, %%xmm2\n addps %%xmm3, %%xmm2" : :);
}
static void small_number(void)
{
    __asm__ volatile(SMALL : : : "rax");
    FOREVER("movaps %%xmm1, %%xmm2\n divss %%xmm0, %%xmm2\n cvtss2sd %%xmm1, %%xmm3\n divsd %%xmm3, %%xmm2\n sqrtss %%xmm1, %%xmm3" : :);
}
static const u64 tiny[] = {1, 0}, huge[] = {1ul << 63 | 12345, 0x7ffe};
static void old_floats(void)
{
    FOREVER("fninit\n fldt %0\n fldt %1\n fdivr %%st, %%st(1)\n fmulp\n fldt %0\n faddp" : : "m"(tiny), "m"(huge));
}
static void functions(void)
{
    FOREVER("fninit\n fldpi\n fsin\n fldpi\n fptan\n fninit\n fldpi\n fldln2\n fpatan\n fldln2\n fldpi\n fyl2x\n f2xm1" : :);
}
static void remainders(void) { FOREVER("fninit\n fldt %0\n fldt %1\n fprem\n fprem1" : : "m"(tiny), "m"(huge)); }
static void float_state(void) { FOREVER("fxsave %0\n fxrstor %0" : "+m"(area)); }
static void old_float_state(void) { FOREVER("fsave %0\n frstor %0" : "+m"(area)); }
static void decimals(void) { FOREVER("fninit\n fldpi\n fbstp %0\n fbld %0" : "+m"(area)); }
static void compares_strings(void)
{
    __asm__ volatile("pxor %%xmm0, %%xmm0\n pcmpeqb %%xmm1, %%xmm1" : :);
    FOREVER("mov $16, %%eax\n mov $16, %%edx\n pcmpestri $0xc, %%xmm0, %%xmm1" : : : "rax", "rcx", "rdx", "cc");
}
static void vectors(void) { FOREVER("pmaddubsw %%xmm0, %%xmm1\n psadbw %%xmm1, %%xmm2\n mpsadbw $3, %%xmm1, %%xmm2\n pshufb %%xmm1, %%xmm2" : :); }

static void copies(void)
{
    FOREVER("mov $4000, %%ecx\n rep movsb" : : "S"(FREE), "D"(FREE + 4093) : "rcx", "memory");
}
static void fills(void *to)
{
    FOREVER("mov %0, %%rdi\n mov $4000, %%ecx\n rep stosb" : : "r"(to), "a"(0) : "rcx", "rdi", "memory");
}
// What the quick form of a direct block gives up on.
#define OFTEN(code, address) FOREVER(".rept 14\n" code "\n .endr" : : "S"(address) : "rax", "rdx", "memory")
static void copies_nothing(void) { FOREVER("xor %%ecx, %%ecx\n rep movsb" : : "S"(FREE), "D"(FREE) : "rcx", "memory"); }
static void exclusives(void)
{
    FOREVER("lock cmpxchg16b %0" : "+m"(area) : : "rax", "rdx", "cc");
}
static void exchanges(void)
{
    FOREVER(".rept 32\n cmpxchg8b %0\n .endr" : "+m"(area) : : "rax", "rdx", "cc");
}
static void checksums(void) { FOREVER(".rept 32\n crc32q %%rdx, %%rax\n .endr" : : : "rax"); }
static void divides(void)
{
    FOREVER("mov $1, %%edx\n div %0" : : "r"(-1ul) : "rax", "rdx", "cc");
}
static void segments(void) { FOREVER("mov %0, %%fs\n mov %0, %%es" : : "r"(16)); }
static void far_returns(void) { FOREVER("push $8\n lea 1f(%%rip), %%rax\n push %%rax\n lretq\n 1:" : : : "rax", "memory"); }
static void far_interrupt_returns(void)
{
    FOREVER("mov %%rsp, %%rcx\n push $16\n push %%rcx\n pushf\n push $8\n lea 1f(%%rip), %%rax\n push %%rax\n iretq\n 1:" : : : "rax", "rcx", "memory");
}
static void limits(void) { FOREVER("lsl %0, %%eax\n lar %0, %%eax\n verw %w0" : : "r"(16) : "rax", "cc"); }
static void frames(void)
{
    FOREVER("mov %%rsp, %%rcx\n mov %%rbp, %%rdx\n enter $0, $31\n mov %%rdx, %%rbp\n mov %%rcx, %%rsp" : : : "rcx", "rdx", "memory");
}
static void asks(void) { FOREVER("xor %%eax, %%eax\n cpuid" : : : "rax", "rbx", "rcx", "rdx"); }
static void model_registers(void) { for (;;) WRITE_MSR(0xc0000102, 5); }
static void breakpoints(void)
{
    WRITE(dr0, FREE);
    for (;;) {
        WRITE(dr7, 0x10401);
        WRITE(dr7, 0x400);
    }
}

// Jumps that no predictor knows, over all of a large program.
static void jumps(void)
{
    for (u64 at = 0; at < FREE_BYTES; at++) FREE[at] = RET;
    for (u64 state = 1;;) {
        state = state * 6364136223846793005ul + 1442695040888963407ul;
        ((void (*)(void))(FREE + (state >> 33) % FREE_BYTES))();
    }
}

// A TLB that grows with its use becomes as large as it can.
static void fill_tlb(void)
{
    for (u64 count = 256; count <= 1 << 20; count *= 2) {
        WRITE(cr4, READ(cr4) ^ 0x80);
        WRITE(cr4, READ(cr4) ^ 0x80);
        for (u64 page = 0; page < count; page++) (void)*(volatile u64 *)(UPPER + page * 4096);
    }
}
static void changes_space_with_large_tlb(void)
{
    fill_tlb();
    for (u64 space = READ(cr3);;) {
        WRITE(cr3, space);
        (void)*(volatile u64 *)MANY;
    }
}
// Runs a page, and writes to it until nobody expects that it is run again.
static void rewrites_with_large_tlb(void)
{
    fill_tlb();
    for (;;) {
        for (u32 at = 0; at < 20; at++) *(volatile u8 *)&code[at] = RET;
        ((void (*)(void))code)();
    }
}
static void is_watched(void)
{
    WRITE(dr0, FREE);
    WRITE(dr7, 0x10401);
    FOREVER("movups (%0), %%xmm0\n fxsave (%0)" : : "r"(FREE + 4096) : "memory");
}

// The processor must notice stores to the tables that it has read.
static void stores_to_a_table(void)
{
    for (;;) {
        (void)*(volatile u64 *)MANY;
        for (u32 count = 0; count < 2000; count++) *(volatile u64 *)&pages[1] = 0;
    }
}
static void clears_accessed_bits(void)
{
    fill_tlb();
    for (;;) {
        (void)*(volatile u64 *)MANY;
        *(volatile u64 *)&pages[0] &= ~0x20ul;
    }
}
// Each walk reads a table that was data until now.
static void has_new_tables(void)
{
    fill_tlb();
    for (u64 space = READ(cr3), at = 0;; at = (at + 4096) % FREE_BYTES) {
        volatile u64 *table = (u64 *)(FREE + at);
        for (u32 count = 0; count < 70; count++) table[0] = (u64)FREE | 0x67;
        *(volatile u64 *)&middle[0] = (u64)table | 0x27;
        WRITE(cr3, space);
        (void)*(volatile u64 *)MANY;
    }
}
// Each of so many spaces fills its first level in ring 3. Then they take turns, and with `revokes` each turn has a new page table.
__asm__("back_in_ring_0: jmp *%rcx");
extern char back_in_ring_0[];
static void has_many_spaces(u64 count, int revokes)
{
    volatile u64 (*roots)[512] = (void *)(FREE + 0x200000), (*tables)[512] = roots + count;

    WRITE_MSR(0xc0000081, 0x0023000800000000);
    WRITE_MSR(0xc0000082, back_in_ring_0);
    for (u64 turn = 0;; turn++) {
        roots[turn % count][0] = 0x2027;
        WRITE(cr3, roots[turn % count]);
        if (turn < count) {
            __asm__ volatile("lea 1f(%%rip), %%rcx\n mov $2, %%r11d\n sysretq\n 1:" : : : "rcx", "r11", "memory");
            for (u64 page = 0; page < 8192 && count < 8; page++) *(volatile u64 *)(0x2000000 + page * 4096) = 0;
            __asm__ volatile("syscall" : : : "rcx", "r11", "memory");
        }
        if (revokes) {
            for (u32 store = 0; store < 70; store++) tables[turn % 64][0] = 0x2027;
            WRITE(cr3, tables[turn % 64]);
            (void)*(volatile u64 *)FREE;
            tables[turn % 64][0] = 0x2067;
        }
    }
}
// Stores that are not aligned, to a page that had code until now.
static void stores_to_old_code(void)
{
    for (;;) {
        for (u32 at = 0; at < 4096; at++) code[at] = RET;
        ((void (*)(void))code)();
        for (u32 at = 0; at < 20; at++) *(volatile u8 *)&code[at] = NOP;
        for (u32 round = 0; round < 1000; round++) __asm__ volatile("movq $0, (%0)" : : "r"(code + 1001) : "memory");
    }
}
// Stores that are not aligned, to a page of which other code is known.
static void stores_to_code(void)
{
    code[0] = RET;
    ((void (*)(void))code)();
    FOREVER("movq $0, (%0)" : : "r"(code + 1001) : "memory");
}
// Functions that are all known, and more than any cache of the host or the engine has.
static void calls_many_functions(void)
{
    for (u32 function = 0; function < 20000; function++) FREE[function * 67] = RET;
    for (;;) {
        for (u32 function = 0; function < 20000; function++) ((void (*)(void))(FREE + function * 67))();
    }
}
// Instructions that lie over the end of a page, mov $0, %rax: known ones; and such whose second half is written anew.
static void over_page_ends(u32 count, u32 rewritten)
{
    for (u32 page = 1; page <= count; page++) {
        u8 *at = FREE + page * 4096 - 5;
        for (u32 byte = 0; byte < 10; byte++) at[byte] = "\x48\xb8\0\0\0\0\0\0\0\0"[byte];
        at[10] = RET;
    }
    for (;;) {
        for (u32 page = 1; page <= count; page++) __asm__ volatile("call *%0" : : "r"(FREE + page * 4096 - 5) : "rax", "memory");
        for (u32 page = 1; page <= rewritten; page++) *(volatile u8 *)(FREE + page * 4096) = 0;
    }
}

// A loop that stores to code of its own page: it is unknown then, too, and must not go on as before.
static void loops_beside_code(void)
{
    static const u8 loop[] = {0x88, 0x06, 0xff, 0xc6, 0xff, 0xc9, 0x75, 0xf8, RET}; // mov %al, (%rsi); inc %esi; dec %ecx; jne
    for (u32 at = 0; at < sizeof loop; at++) code[at] = loop[at];
    code[256] = RET;
    for (;;) {
        __asm__ volatile("call *%0" : : "r"(code + 256) : "memory");
        u8 *to = code + 255;
        u32 count = 3;
        __asm__ volatile("call *%2" : "+S"(to), "+c"(count) : "r"(code), "a"(RET) : "memory", "cc");
    }
}

static void masked_stores(void) { FOREVER("pcmpeqb %%xmm1, %%xmm1\n maskmovdqu %%xmm1, %%xmm0" : : "D"(area) : "memory"); }
static void pauses(void) { FOREVER("pause"); }

// One instruction in very many code segments, which differ in their bases: a far jump to where `target` says.
static struct { u32 offset; u16 segment; } __attribute__((packed)) target;
static void enter_segment(u32 offset, u64 selector)
{
    __asm__ volatile("lea 1f(%%rip), %%rax\n mov %%eax, %0\n movw $8, 4+%0\n push %1\n push %2\n lretq\n 1:"
                     : "=m"(target) : "r"(selector), "r"((u64)offset) : "rax", "memory");
}
static void has_many_segments(void)
{
    enum { SEGMENTS = 8192 };
    u64 *descriptors = (u64 *)FREE;
    u8 *jump = FREE + 8 * SEGMENTS;
    struct { u16 limit; u64 base; } __attribute__((packed)) table;
    __asm__("sgdt %0" : "=m"(table));
    for (u64 i = 0; i < SEGMENTS; i++)
        descriptors[i] = i < 3 ? ((u64 *)table.base)[i] : 0xcf9a000000ffff | i << 16;
    table.limit = 8 * SEGMENTS - 1;
    table.base = (u64)descriptors;
    __asm__ volatile("lgdt %0" : : "m"(table));
    jump[0] = 0xff;
    jump[1] = 0x2d;
    *(u32 *)(jump + 2) = (u32)(u64)&target;
    for (u32 i = 3; i < SEGMENTS; i++)
        enter_segment((u32)(u64)jump - i, 8 * i);
    print("ready\n");
    target.offset = (u32)(u64)jump - (SEGMENTS - 1);
    target.segment = 8 * (SEGMENTS - 1);
    __asm__ volatile("push %0\n push %1\n lretq" : : "r"((u64)target.segment), "r"((u64)target.offset) : "memory");
}

static void resets(void) { out(0xcf9, 6); for (;;); }
static void triple_faults(void) { __asm__ volatile("lidt %0\n int3" : : "m"(*(u64(*)[2])NOWHERE)); }

#define GUEST(what, ...) \
    if (seed == number++) { \
        print(what "\n"); \
        __VA_ARGS__; \
    }

int main(void)
{
    u64 number = 0;
    load_gates();
    map();
    GUEST("adds", adds())
    GUEST("rewrites its next instruction", rewrites())
    GUEST("stores beside its code", stores_beside())
    GUEST("runs a page at many addresses", aliases())
    GUEST("runs each block once", runs_once(0, 0))
    GUEST("reads more pages than a TLB holds", thrashes())
    GUEST("invalidates the TLB", invalidates())
    GUEST("invalidates pages", invalidates_pages())
    GUEST("changes the address space", changes_space())
    GUEST("changes the space, large TLB", changes_space_with_large_tlb())
    GUEST("rewrites code, large TLB", rewrites_with_large_tlb())
    GUEST("has instructions over page ends", over_page_ends(1000, 0))
    GUEST("rewrites instructions over page ends", over_page_ends(1000, 1000))
    GUEST("jumps anywhere", jumps())
    GUEST("stores to old code", stores_to_old_code())
    GUEST("stores to a page of code", stores_to_code())
    GUEST("has words over page ends", misaligned())
    GUEST("runs a page at the same addresses", known_aliases())
    GUEST("calls very many functions", calls_many_functions())
    GUEST("runs blocks of vectors once", runs_once(0x07580f6607580f66, 15)) // addpd (%rdi), %xmm0
    GUEST("runs blocks of rotations once", runs_once(0x9007d3489007d348, 15)) // rol %cl, (%rdi)
    GUEST("protects pages from itself", protects())
    GUEST("forbids and allows floats", forbids_floats())
    GUEST("invalidates large pages", invalidates_large_pages())
    GUEST("executes what is undefined", undefined())
    GUEST("calls the supervisor", calls())
    GUEST("calls the system", system_calls())
    GUEST("reads where nothing is", faults())
    GUEST("jumps to where nothing is", jumps_nowhere())
    GUEST("goes in single steps", steps())
    GUEST("polls the serial line", polls())
    GUEST("reads the clock", clock())
    GUEST("sets a timer", timers())
    GUEST("waits for many interrupts", interrupts())
    GUEST("divides the smallest numbers", small_numbers())
    GUEST("divides a small number", small_number())
    GUEST("divides by numbers of the x87", old_floats())
    GUEST("computes functions", functions())
    GUEST("computes remainders", remainders())
    GUEST("saves floats", float_state())
    GUEST("saves floats as the x87", old_float_state())
    GUEST("converts to decimals", decimals())
    GUEST("compares strings", compares_strings())
    GUEST("computes with vectors", vectors())
    GUEST("copies bytes", copies())
    GUEST("copies nothing", copies_nothing())
    GUEST("locks", exclusives())
    GUEST("divides long numbers", divides())
    GUEST("loads segments", segments())
    GUEST("returns far", far_returns())
    GUEST("returns from interrupts", far_interrupt_returns())
    GUEST("asks for limits", limits())
    GUEST("makes deep frames", frames())
    GUEST("asks what it is", asks())
    GUEST("writes model specific registers", model_registers())
    GUEST("sets breakpoints", breakpoints())
    GUEST("loops beside code", loops_beside_code())
    GUEST("stores with a mask", masked_stores())
    GUEST("pauses", pauses())
    GUEST("has very many code segments", has_many_segments())
    GUEST("sets an alarm that never rings", alarms())
    GUEST("resets itself", resets())
    GUEST("has triple faults", triple_faults())
    GUEST("exchanges two words", exchanges())
    GUEST("computes checksums", checksums())
    GUEST("runs with a breakpoint", is_watched())
    GUEST("stores to a page table", stores_to_a_table())
    GUEST("clears accessed bits", clears_accessed_bits())
    GUEST("has new page tables", has_new_tables())
    GUEST("has very many address spaces", has_many_spaces(1000, 0))
    GUEST("has full spaces and new page tables", has_many_spaces(4, 1))
    GUEST("fills a page table", fills((u8 *)0x2040))
    GUEST("has two pages in one TLB entry", OFTEN("incl (%0)\n incl 32 << 20(%0)", FREE))
    GUEST("loads vectors over a page end", OFTEN("movups (%0), %%xmm0", FREE - 8))
    GUEST("stores vectors over a page end", OFTEN("movups %%xmm0, (%0)", FREE - 8))
    GUEST("divides by a negative number", OFTEN("cqo\n idiv %0", -3l))
    for (;;) __asm__ volatile("cli\n hlt");
}
