// The accessed and dirty bits are those of a processor without a TLB, also if the guest clears them without an invalidation.
#include "system.h"

#define UPPER 0xffff800000000000ul

static void touch(u64 address) { (void)*(volatile u8 *)address; }

static void reads(void)
{
    volatile u64 *const levels[] = {&ROOT[0], &POINTERS[0], &DIRECTORY[PAGED >> 21], &TABLE[3]};
    map(3, FREE | OPEN);
    map(4, FREE | OPEN);
    touch(PAGED + 3 * 4096);
    for (int level = 0; level < 4; level++) {
        CHECK((*levels[level] & (ACCESSED | DIRTY)) == ACCESSED);
        *levels[level] &= ~(u64)ACCESSED;
        CHECK(level < 2 || !(*levels[level] & ACCESSED)); // the program itself is reached through the first two
        touch(PAGED + 3 * 4096);
        CHECK(*levels[level] & ACCESSED);
    }
    CHECK(!(TABLE[4] & ACCESSED));
    touch(FREE);
    DIRECTORY[FREE >> 21] &= ~(u64)ACCESSED;
    touch(FREE);
    CHECK(DIRECTORY[FREE >> 21] & ACCESSED);
}

// Each kind of store clears the bit of TABLE[1], whose address is in RAX.
#define CLEARS(code) \
    touch(PAGED + 4096); \
    TRY(code, &TABLE[1], FREE | OPEN); \
    CHECK(TABLE[1] == (FREE | OPEN)); \
    touch(PAGED + 4096); \
    CHECK(TABLE[1] & ACCESSED)

static void stores(void)
{
    map(1, FREE | OPEN);
    CLEARS("lock btrq $5, (%%rax)");
    CLEARS("andb $~0x20, (%%rax)");
    CLEARS("movq $0, (%%rax)\n mov %%rbx, (%%rax)");
    CLEARS("shl $8, %%ebx\n mov %%ebx, -1(%%rax)");
    CLEARS("movq %%rbx, %%xmm0\n pslldq $8, %%xmm0\n movups %%xmm0, -8(%%rax)");
    CLEARS("mov %%rax, %%rdi\n mov (%%rdi), %%eax\n xor %%edx, %%edx\n xor %%ecx, %%ecx\n cmpxchg8b (%%rdi)");
    // The TLB can write to the table through another page before the first walk reads it.
    map(2, (u64)TABLE | OPEN);
    ((volatile u64 *)(PAGED + 2 * 4096))[5] = 0;
    CLEARS("andb $~0x20, 0x20002008");
    // The table is written to so often that it is taken for data.
    CLEARS("mov $2100, %%ecx\n 2: movq $0, 64(%%rax)\n loop 2b\n mov 0x20001000, %%cl\n andb $~0x20, (%%rax)");
    for (int round = 0; round < 2; round++) {
        *(volatile u8 *)(PAGED + 4096) = 1;
        CHECK(TABLE[1] & DIRTY);
        TABLE[1] &= ~(u64)DIRTY;
    }
}

// The device fw_cfg writes its signature, whose second byte is present, for ring 3, and not accessed.
static void devices(void)
{
    static volatile struct { u32 control, length; u64 address; } request;
    map(1, FREE | OPEN);
    touch(PAGED + 4096);
    request.control = __builtin_bswap32(0x0a); // select item 0, read
    request.length = __builtin_bswap32(2);
    request.address = __builtin_bswap64((u64)&TABLE[1] - 1);
    __asm__ volatile("outl %0, %1" : : "a"(__builtin_bswap32((u64)&request)), "d"((u16)0x518) : "memory");
    while (request.control) continue;
    CHECK(TABLE[1] == (FREE | 'E'));
    touch(PAGED + 4096);
    CHECK(TABLE[1] & ACCESSED);
}

static void fetches(void)
{
    // andb $~0x20, (%rax); jmp to the next instruction; mov (%rax), %bl; ret
    *(volatile u64 *)FREE = 0xc3188a00ebdf2080;
    map(1, FREE | OPEN);
    for (int round = 0; round < 3; round++) {
        TRY("mov $0x20001000, %%ecx\n call *%%rcx", &TABLE[1], 0);
        CHECK(result & ACCESSED);
    }
    // An instruction lies over the end of the table, and its opcode is the lowest byte of the entry that maps its second page. With
    // the accessed bit it is not an ADD, but "movabs 0x4084, %rax". RET follows.
    *(volatile u64 *)0x4084 = 77;
    *(volatile u16 *)(FREE + 0x8000) = 0xc300;
    map(510, (u64)TABLE | OPEN | 0x48ul << 56);
    map(511, FREE + 0x8481);
    CHECK(TRY("call *%%rbx\n mov %%rax, %%rbx", 0, PAGED + 511 * 4096 - 9) == NONE && result == 77);
}

// One table maps two places, and two roots share global pages.
static void shares(void)
{
    volatile u64 *const other = (u64 *)(FREE + 0x1000);
    DIRECTORY[(PAGED >> 21) + 1] = (u64)TABLE | OPEN;
    map(1, FREE | OPEN | GLOBAL);
    for (int round = 0; round < 4; round++) {
        touch(PAGED + 4096 + (round & 1 ? 0x200000 : 0));
        CHECK(TABLE[1] & ACCESSED);
        TABLE[1] &= ~(u64)ACCESSED;
    }
    other[0] = other[256] = ROOT[256] = (u64)POINTERS | OPEN;
    touch(UPPER + PAGED + 4096);
    WRITE(cr3, other);
    for (int round = 0; round < 3; round++) {
        touch(UPPER + PAGED + 4096);
        CHECK(other[256] & TABLE[1] & ACCESSED);
        WRITE(cr3, other);
        *(round ? &TABLE[1] : &other[256]) &= ~(u64)ACCESSED;
    }
    WRITE(cr3, ROOT);
}

static void reserved(void)
{
    enum { RESERVED = 9 };
    map(1, FREE | OPEN | 1ul << 40);
    FAULTS(PF, RESERVED, "1: mov (%%rax), %%al", PAGED + 4096, 0);
    POINTERS[1] = OPEN | LARGE;
    FAULTS(PF, RESERVED, "1: mov (%%rax), %%al", 1 << 30, 0);
    map(1, FREE | OPEN | 1ul << 63);
    touch(PAGED + 4096);
    write_msr(0xc0000080, 0x501); // without NXE
    FAULTS(PF, RESERVED, "1: mov (%%rax), %%al", PAGED + 4096, 0);
    write_msr(0xc0000080, 0xd01);
}

// "mov $number, %bl; ret" has its number in a second page. It is reached by a jump that gets chained, and by a call.
static void second_pages(void)
{
    volatile u8 *const first = (u8 *)FREE;
    if (first[4095] == 0) {
        *(volatile u16 *)(first + 4000) = 0xeb | 93 << 8;
        first[4095] = 0xb3;
        for (int number = 1; number <= 2; number++) *(volatile u16 *)(first + number * 4096) = 0xc300 | number;
        map(1, FREE | OPEN);
    }
    for (int number = 1; number <= 2; number++) {
        map(2, (FREE + number * 4096) | OPEN);
        for (int round = 0; round < 6; round++) {
            CHECK(TRY("call *%%rax", PAGED + 4096 + (round & 1 ? 4095 : 4000), 0) == NONE && result == (u64)number);
        }
    }
    map(2, 0);
    CHECK(TRY("call *%%rax", PAGED + 4096 + 4000, 0) == PF && fault.rip == PAGED + 4096 + 4095);
}

int main(void)
{
    static void (*const groups[])(void) = {reads, stores, devices, fetches, shares, reserved, second_pages};
    repeat(groups[seed]);
}
