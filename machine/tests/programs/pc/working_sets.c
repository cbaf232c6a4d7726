// Has more pages than the TLB, more code than can be known, or hot code that moves. The seed chooses which. It prints a checksum now and
// then, and a '!' where it has read something wrong.
#include "board.h"

volatile u64 seed = 0x5eed5eed5eed5eed;
enum { CAREFUL_PAGES, CARELESS_PAGES, MUCH_CODE, MOVING_CODE };
// An entry that lost its accessed or its dirty bit would leave the TLB without an invalidation.
enum { ACCESSED = 0x20, OPEN = 7 | ACCESSED | 0x40, LARGE = 0x80, PAGE = 4096, CHUNK = 512 * PAGE };

// Each place has 2 MiB of addresses, which lead into DATA by a large page or by one of the TABLES. Many places share a set of the TLB.
enum { PLACES = 96, TABLE_COUNT = 4, DATA = 0x1000000, CHUNKS = 4 };
#define DIRECTORIES ((volatile u64 *)0x400000)
#define TABLES ((volatile u64 *)0x800000)
// The last page of the data has a function. Each other one begins with its own address, and the program writes behind that.
#define FUNCTION (DATA + CHUNKS * CHUNK - PAGE)

static u64 next(u64 *state) { return (*state = *state * 6364136223846793005 + 1442695040888963407) >> 33; }

// The number of its 2 MiB. As large pages, odd places meet in four sets of the second level.
static u64 chunk_of(u64 place) { return 512 + place % 8 * 16 + place / 8 * (place % 2 ? 4096 - 0x9e37 % 4096 + 4096 : 64 * 64); }

static volatile u64 *entry_of(u64 place) { return &DIRECTORIES[chunk_of(place)]; }

static u64 any_entry(u64 *random)
{
    return (next(random) % 2 ? (DATA + next(random) % CHUNKS * CHUNK) | LARGE : (u64)(TABLES + 512 * (next(random) % TABLE_COUNT))) | OPEN;
}

static u64 page_of(u64 place, u64 page)
{
    const u64 entry = *entry_of(place);

    return (entry & LARGE ? entry + page * PAGE : ((volatile u64 *)(entry & -PAGE))[page]) & -PAGE;
}

static void flush(void) { __asm__ volatile("mov %0, %%cr3" : : "r"(0x1000ul) : "memory"); }

static void prepare_pages(u64 *random)
{
    for (u64 page = DATA; page < FUNCTION; page += PAGE) *(volatile u64 *)page = page;
    *(volatile u64 *)FUNCTION = 0xc300000000b8; // mov $0, %eax; ret
    for (u64 i = 0; i < 512 * TABLE_COUNT; i++) TABLES[i] = (DATA + next(random) % (CHUNKS * 512) * PAGE) | OPEN;
    for (u64 i = 1; i < 256; i++) ((volatile u64 *)0x2000)[i] = (u64)(DIRECTORIES + 512 * i) | OPEN;
    for (u64 place = 0; place < PLACES; place++) *entry_of(place) = any_entry(random);
    flush();
}

// Changes a page table, or the function through another of its addresses. Returns the function's value.
static u32 change(u64 *random, u64 place, u64 page, int is_careful, u32 value)
{
    const u64 address = chunk_of(place) * CHUNK + page * PAGE, choice = next(random) % 16;

    if (choice < 6) {
        const int was_large = *entry_of(place) & LARGE;

        *entry_of(place) = choice < 2 ? (DATA + (CHUNKS - 1) * CHUNK) | LARGE | OPEN : any_entry(random);
        if (is_careful && !was_large) flush();
        if (is_careful || choice % 2) __asm__ volatile("invlpg (%0)" : : "r"(address) : "memory");
    } else if (choice < 8 && !is_careful) {
        TABLES[next(random) % (512 * TABLE_COUNT)] = (DATA + next(random) % (CHUNKS * 512) * PAGE) | OPEN;
    } else if (choice == 8 && page < 32) {
        *entry_of(place) &= ~(u64)ACCESSED;
    } else if (is_careful && page_of(place, 511) == FUNCTION) {
        *(volatile u32 *)(chunk_of(place) * CHUNK + 511 * PAGE + 1) = ++value;
    }
    return value;
}

// A careless program leaves invalidations out, so its checksum tells what the TLB has.
static void __attribute__((noreturn)) use_pages(int is_careful)
{
    u64 random = 1, sum = 0;
    u32 value = 0;

    prepare_pages(&random);
    for (u64 round = 1;; round++) {
        const u64 place = next(&random) % PLACES, page = next(&random) % (round % 2 ? 512 : 2);
        volatile u64 *const words = (u64 *)(chunk_of(place) * CHUNK + page * PAGE);
        const u64 found = words[0];

        if (is_careful && page_of(place, page) != FUNCTION && found != page_of(place, page)) put('!');
        if (round % 3 == 0) words[64 + round % 400] += round;
        sum = sum * 31 + found + words[64 + round % 448];
        if (round % 1024 == 0) value = change(&random, place, page, is_careful, value);
        if (round % 64 == 0 && ((u32 (*)(void))FUNCTION)() != value) put('!');
        if (round % 65536 == 0) put_hex(sum);
    }
}

// Each block adds its byte to EAX, and jumps to the next one. A few of them change in each round.
static void use_code(void)
{
    enum { BLOCKS = 150000, BYTES = 5 };
    volatile u8 *const code = (u8 *)DATA;
    u64 random = 1, expected = 0;

    for (u64 at = 0; at < BLOCKS * BYTES; at += BYTES) {
        code[at] = 0x83, code[at + 1] = 0xc0, code[at + 3] = 0xeb;
        expected += code[at + 2] = next(&random) % 128;
    }
    code[BLOCKS * BYTES] = 0xc3;
    for (;;) {
        u32 sum = 0;

        __asm__ volatile("call *%1" : "+a"(sum) : "r"(code) : "memory", "cc");
        if (sum != expected) put('!');
        put_hex(sum);
        for (int i = 0; i < 20; i++) {
            volatile u8 *const term = &code[next(&random) % BLOCKS * BYTES + 2];

            expected -= *term;
            expected += *term = next(&random) % 128;
        }
    }
}

struct gate gates[256];
// The function that faults returns the address of its fault.
__asm__("on_fault: pop %rax\n pop %rax\n mov 16(%rsp), %rsp\n ret");
extern char on_fault[];

// A hot function jumps to the next page, which changes. It also lies in the last canonical page, where that jump faults.
static void move_code(void)
{
    enum { JUMP = 7, CALLS = 20000 };
    const u64 usual = 1ul << 30, last = (1ul << 47) - PAGE;

    *(volatile u64 *)DATA = 0xff00000ff9058d48; // lea next(%rip), %rax; jmp *%rax
    *(volatile u8 *)(DATA + 8) = 0xe0;
    for (u64 value = 1; value <= 2; value++) *(volatile u64 *)(DATA + value * PAGE) = 0xc300000000b8 | value << 8;
    ((volatile u64 *)0x1000)[255] = 0x2000 | OPEN;
    ((volatile u64 *)0x2000)[1] = ((volatile u64 *)0x2000)[511] = (u64)DIRECTORIES | OPEN;
    DIRECTORIES[0] = DIRECTORIES[511] = (u64)TABLES | OPEN;
    TABLES[0] = TABLES[511] = DATA | OPEN;
    set_gate(13, on_fault);
    load_gates();
    for (u64 round = 0;; round++) {
        u64 sum = 0;

        TABLES[1] = (DATA + (1 + round % 2) * PAGE) | OPEN;
        flush();
        for (int i = 0; i < CALLS; i++) sum += ((u64 (*)(void))usual)();
        if (sum != CALLS * (1 + round % 2) || ((u64 (*)(void))last)() != last + JUMP) put('!');
        put_hex(sum);
    }
}

int main(void)
{
    if (seed == MUCH_CODE) use_code();
    if (seed == MOVING_CODE) move_code();
    use_pages(seed == CAREFUL_PAGES);
}
