// Runs the cases that a test has appended to the image (arm64/instructions.rs) at EL0, each from many states. For each case it prints
// the class of the first run's exception and a hash of all results.
#include "board.h"

volatile struct taken taken;
extern const u64 seed;

// What lies 2 MiB behind the image's first byte. Each case is a `struct header`, its instructions, and two SVCs.
struct batch { u32 cases, sctlr, verbose, seed; };
struct header { u8 instructions, states, kind, base; };
enum { FLOATS = 1, MEMORY = 2, AIMED = 4, ALIGNED = 8 };

// What EL0 has: the batch; two pages of data, again and again; and the same with edges.
#define CODE (65ul << 30)
#define ENDLESS (130ul << 30)
#define EDGES (195ul << 30)
#define UNMAPPED (260ul << 30)
#define PAGES __attribute__((aligned(4096)))
static u64 root[512] PAGES, code_blocks[512] PAGES, endless_tables[512] PAGES, endless_pages[512] PAGES;
static u64 edge_tables[512] PAGES, edge_pages[512] PAGES, data[1024] PAGES;

struct state { u64 x[31], sp, pc, pstate, fpcr, fpsr, tpidr, esr, far, unused, v[64]; } __attribute__((aligned(16)));

// Runs EL0 from `state`, with these vector registers, up to an exception. `state` then has all registers.
void enter(struct state *state, const u64 *vectors);
extern char from_el0[];
__asm__(".macro pairs op\n"
        ".irp pair, 0,2,4,6,8,10,12,14,16,18,20,22,24,26,28\n"
        ".altmacro\n pair \\op, \\pair, %(\\pair + 1)\n .noaltmacro\n"
        ".endr\n"
        ".endm\n"
        ".macro pair op, first, second\n \\op x\\first, x\\second, [sp, #8 * \\first]\n .endm\n"
        ".macro vectors op\n"
        ".irp n, 0,1,2,3,4,5,6,7,8,9,10,11,12,13,14,15,16,17,18,19,20,21,22,23,24,25,26,27,28,29,30,31\n"
        "\\op q\\n, [x1, #16 * \\n]\n"
        ".endr\n"
        ".endm\n"
        ".text\n"
        "enter: sub sp, sp, #256\n pairs stp\n str x30, [sp, #240]\n"
        "mov x2, sp\n msr tpidr_el1, x2\n mov sp, x0\n vectors ldr\n"
        "ldp x30, x0, [sp, #240]\n ldp x1, x2, [sp, #256]\n ldp x3, x4, [sp, #272]\n ldr x5, [sp, #288]\n"
        "msr sp_el0, x0\n msr elr_el1, x1\n msr spsr_el1, x2\n msr fpcr, x3\n msr fpsr, x4\n msr tpidr_el0, x5\n"
        "pairs ldp\n eret\n"
        ".balign 2048\n"
        "from_el0: .rept 8\n b power_off\n .balign 128\n .endr\n"
        "pairs stp\n"
        "mrs x0, sp_el0\n mrs x1, elr_el1\n mrs x2, spsr_el1\n mrs x3, fpcr\n mrs x4, fpsr\n mrs x5, tpidr_el0\n"
        "mrs x6, esr_el1\n mrs x7, far_el1\n"
        "stp x30, x0, [sp, #240]\n stp x1, x2, [sp, #256]\n stp x3, x4, [sp, #272]\n stp x5, x6, [sp, #288]\n str x7, [sp, #304]\n"
        "add x1, sp, #320\n vectors str\n"
        "mrs x2, tpidr_el1\n mov sp, x2\n pairs ldp\n ldr x30, [sp, #240]\n add sp, sp, #256\n ret\n");

static u64 position;

// A case has the same states wherever it is in a batch.
static u64 next(void)
{
    position += 0x9e3779b97f4a7c15ul;
    return mix(mix(0, position), position >> 32);
}

static u64 below(u64 limit)
{
    return (next() >> 32) * limit >> 32;
}

static u64 integer(int bits)
{
    const u64 power = 1ul << below(bits), top = 1ul << (bits - 1);
    switch (below(8)) {
    case 0: return below(3) - 1;
    case 1: return top + below(3) - 1;
    case 2: return power + below(3) - 1;
    case 3: return -power + below(3) - 1;
    case 4: return below(2 * bits + 5) - bits - 2; // a shift
    case 5: return (int64_t)next() >> (64 - bits + below(bits));
    default: return next();
    }
}

static u64 floating(int bits, int ordinary)
{
    const int places = bits == 16 ? 10 : bits == 32 ? 23 : 52;
    const u64 most = (1ul << (bits - 1 - places)) - 1, bias = most / 2, all = (1ul << places) - 1, near = below(5) - 2;
    // Where integers end, and where the narrower formats do.
    static const short limits[] = {0, 15, 23, 31, 52, 63, 127, -14, -24, -126, -149};
    const u64 exponents[] = {0, most, below(3), most - below(3), bias / 2 + near, bias + bias / 2 + near, next(), bias + near,
                             bias + limits[below(11)] + near, bias + limits[below(11)] + near};
    const u64 fractions[] = {0, 0, 1, all, all - 1, 1ul << below(places), all << below(places), next() << below(places), next(), next()};
    const u64 exponent = ordinary ? bias + below(24) - 8 : exponents[below(10)];
    return below(2) << (bits - 1) | (exponent & most) << places | (fractions[below(10)] & all);
}

// Words of equal lanes: integers of 8 to 64 bits, then numbers in floating point, of which the last two kinds are ordinary.
enum { INTEGERS = 4, KINDS = 9, WORDS = 4096 };
static u64 values[KINDS][WORDS];

static void make_values(void)
{
    static const u8 lane_bits[KINDS] = {8, 16, 32, 64, 16, 32, 64, 32, 64};
    for (int kind = 0; kind < KINDS; kind++) {
        const int bits = lane_bits[kind];
        for (int word = 0; word < WORDS; word++) {
            for (int at = 0; at < 64; at += bits) {
                const u64 lane = kind < INTEGERS ? integer(bits) : floating(bits, kind >= KINDS - 2);
                values[kind][word] |= (lane & ~0ul >> (64 - bits)) << at;
            }
        }
    }
}

static void map(u64 batch, u64 sctlr)
{
    const u64 page = (u64)data | 3ul << 53 | 0x747, read_only = 0x80;
    root[0] = 1ul << 54 | 0x401; // UXN: the boards differ in what a stray branch would find
    root[1] = 1ul << 54 | RAM | 0x705;
    root[CODE >> 30] = (u64)code_blocks | 3;
    root[ENDLESS >> 30] = (u64)endless_tables | 3;
    root[EDGES >> 30] = (u64)edge_tables | 3;
    for (u64 entry = 0; entry < 512; entry++) {
        code_blocks[entry] = entry < 16 ? (batch + (entry << 21)) | 0x745 | read_only : 0;
        endless_tables[entry] = (u64)endless_pages | 3;
        endless_pages[entry] = page + entry % 2 * 4096;
    }
    edge_tables[0] = (u64)edge_pages | 3;
    edge_pages[1] = edge_pages[4] = page;
    edge_pages[2] = page + 4096;
    edge_pages[5] = (page + 4096) | read_only;
    WRITE(vbar_el1, from_el0);
    WRITE(mair_el1, 0xff00);
    WRITE(tcr_el1, 1 << 23 | 0x3519); // 39 bits, no upper half
    WRITE(ttbr0_el1, root);
    // EL0 may maintain caches, and its WFI traps. SP is not checked, because QEMU does not do that.
    WRITE(sctlr_el1, 0x34d4d805 | sctlr);
    ISB();
}

// An address within 64 bytes of the beginning or the end of a mapping, of the next page, or of one that is read-only.
static u64 near_an_edge(void)
{
    static const u8 edges[] = {1, 2, 2, 3, 3, 3, 5, 6};
    const u64 distance = below(2) ? 1ul << below(7) : below(72);
    return EDGES + edges[below(8)] * 4096ul - distance + (below(4) ? 0 : 32);
}

// Registers for one run. It returns those for vectors.
static const u64 *prepare(struct state *state, struct header header, u64 pc)
{
    const u64 kind = header.kind & FLOATS && below(8) ? INTEGERS + below(KINDS - INTEGERS) : below(INTEGERS);
    const u64 *general = values[below(4) ? 2 + below(2) : kind] + below(WORDS - 32);
    for (int n = 0; n < 31; n++) state->x[n] = general[n];
    state->sp = general[31];
    state->pc = pc;
    state->pstate = below(16) << 28 | 0x3c0;
    state->fpcr = below(2) ? below(32) << 22 : 0; // AHP, DN, FZ and RMode
    state->fpsr = below(2) ? 0x10 : below(4) ? 0 : next() & 0x800009f;
    state->tpidr = 0;
    if ((header.kind & (MEMORY | AIMED)) == MEMORY) { // a block has these bases, and this index
        state->x[26] = ENDLESS + (1 << 29) + 16 * below(512);
        state->x[27] = (below(8) ? ENDLESS + (1 << 29) : EDGES + 4096) + (below(8192) & -(1ul << below(5)));
        state->sp = ENDLESS + (1 << 29) + 16 * below(512);
        state->x[28] = below(300);
    }
    return values[kind] + 2 * below(WORDS / 2 - 32);
}

// Makes the instruction's access begin near an edge. A first run, which faults, tells what the instruction adds to its base.
static void aim(struct state *state, struct header header, const u64 *vectors)
{
    static struct state trial;
    u64 *base = header.base == 31 ? &state->sp : &state->x[header.base];
    *base = UNMAPPED;
    for (u64 word = 0; word < 40; word++) ((volatile u64 *)&trial)[word] = ((u64 *)state)[word];
    enter(&trial, vectors);
    *base = near_an_edge() - (trial.esr >> 26 == 0x24 ? trial.far - UNMAPPED : 0);
    if (header.kind & ALIGNED) *base &= -16;
}

static u64 add(u64 hash, const char *name, const u64 *words, u64 count, int verbose)
{
    for (u64 word = 0; word < count; word++) {
        hash = mix(hash, words[word]);
        if (verbose) {
            print(name);
            print_hex(word);
            show("", words[word]);
        }
    }
    return hash;
}

// Everything that the architecture defines after a run.
static u64 add_result(u64 hash, struct state *state, struct header header, int verbose)
{
    const u64 class = state->esr >> 26;
    if (class != 0x20 && class != 0x22 && class != 0x24) state->far = 0;
    hash = add(hash, "x", state->x, 32, verbose);
    hash = add(hash, "pc, pstate, fpcr, fpsr, tpidr, esr, far: ", &state->pc, 7, verbose);
    // What an instruction has loaded or stored in front of a page that faults is UNKNOWN.
    if (class == 0x24 && state->far % 4096 < 16 && state->far - EDGES < 8 * 4096) return hash;
    hash = add(hash, "half of a vector ", state->v, 64, verbose);
    return header.kind & MEMORY ? add(hash, "data ", data, 1024, verbose) : hash;
}

static void run(const struct batch *batch, const u32 *instructions, struct header header)
{
    static struct state state;
    u64 hash = 0;
    position = batch->seed;
    for (int at = 0; at < header.instructions; at++) position = mix(position, instructions[at]);
    for (int number = 0; number < header.states; number++) {
        const u64 *vectors = prepare(&state, header, CODE + (u64)instructions - (u64)batch);
        if (header.kind & AIMED) aim(&state, header, vectors);
        if (header.kind & MEMORY) {
            const u64 *from = values[below(KINDS)] + below(WORDS - 1024);
            for (int word = 0; word < 1024; word++) ((volatile u64 *)data)[word] = from[word];
        }
        if (batch->verbose) {
            add(0, "before: x", state.x, 36, 1);
            add(0, "before: half of a vector ", vectors, 64, 1);
        }
        enter(&state, vectors);
        if (number == 0) put('0' + (state.esr >> 26));
        hash = add_result(hash, &state, header, batch->verbose);
    }
    for (int digit = 0; digit < 5; digit++) put('0' + (hash >> 6 * digit & 63));
}

int main(void)
{
    const struct batch *batch = (const struct batch *)(((u64)&seed & -4096) + (2 << 20));
    const u32 *at = (const u32 *)(batch + 1);
    map((u64)batch, batch->sctlr);
    position = batch->seed;
    make_values();
    for (u32 number = 0; number < batch->cases; number++) {
        const struct header header = *(const struct header *)at;
        run(batch, at + 1, header);
        at += 1 + header.instructions + 2;
    }
    return 0;
}
