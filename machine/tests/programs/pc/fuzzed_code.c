// Runs a generated program for ever, with page tables and a timer. Each exception is hashed, and its instruction is skipped.
// One that keeps faulting is removed, so that its loop gets hot.
// systems/pc/fuzzed/code.rs writes the plan into the ROM, and has the same addresses.
#include "system.h"

enum { CODE = 0x200000, CODE_BYTES = 0x2000, DATA = 0x210000, DATA_BYTES = 0x20000, FRAME_BYTES = 0x10000, LARGE_PAGE = 0x400000 };
enum { TIMER = 32, OTHER_SEGMENT = 33 };

volatile struct {
    u64 mark, seed, cr0, cr4, start, segments[2], pages[32];
    u8 code[CODE_BYTES], to_next[CODE_BYTES];
} plan = {0x706c616e706c616e};

struct tables { u64 root[512], pointers[512], directory[512], low[512], arena[512]; };
#define TABLES ((volatile struct tables *)0x80000)
// A second address space has the data elsewhere. Its page for the table leads to that of the first space.
#define OTHER_TABLES ((volatile struct tables *)0x90000)
#define STATE ((volatile struct { u64 ticks, exceptions, hash, place, segment, least; } *)0x85000)

#define FAULTS_AT ((volatile u8 *)0x86000)

// The registers that generated operands take as their base come first.
struct frame { u64 pointers[8], others[7], vector, error, rip, cs, flags, rsp, ss; };

__asm__(".balign 16\n all_entries:\n"
        ".set vector, 0\n .rept 34\n .balign 16\n"
        ".if ((0x27d00 >> vector) & 1) == 0\n push $0\n .endif\n push $vector\n jmp on_any\n"
        ".set vector, vector + 1\n .endr\n"
        "on_any: .irp r, ax, cx, dx, 8, 9, 10, 12, bx, bp, si, di, 11, 13, 14, 15\n push %r\\r\n .endr\n"
        "cld\n mov %rsp, %rdi\n call handle\n"
        "resume: .irp r, 15, 14, 13, 11, di, si, bp, bx, 12, 10, 9, 8, dx, cx, ax\n pop %r\\r\n .endr\n add $16, %rsp\n iretq\n"
        "on_syscall: sysretq");
extern char all_entries[34][16], on_syscall[];

static u64 into_data(u64 value) { return DATA + value % DATA_BYTES; }

static void go_on(struct frame *frame, u64 place)
{
    STATE->place = place;
    frame->rip = CODE + place;
    frame->cs = plan.segments[STATE->segment];
    frame->ss = frame->cs & 3 ? 0x2b : 0x10;
    frame->flags = (frame->flags & (frame->vector == TIMER ? 0xcd5 : 0xcd5 | FLAG_AC)) | 0x202;
}

static u64 behind(u64 place) { return plan.to_next[place] ? place + plan.to_next[place] : plan.start; }

// Nested loops would keep the program from its end. So each tick of the timer pushes it a little further.
static u64 push_on(u64 place)
{
    out(0x20, 0x20);
    for (int piece = 0; piece < 3; piece++) STATE->least = behind(STATE->least);
    return place < STATE->least ? STATE->least : place;
}

__attribute__((used)) void handle(struct frame *frame)
{
    u64 hash = STATE->hash + READ(cr2), place = frame->rip - CODE;
    for (u32 at = 0; at < sizeof *frame / 8; at++) hash = (hash ^ ((u64 *)frame)[at]) * 0x9e3779b97f4a7c15 + (hash >> 32);
    STATE->hash = hash;
    *(frame->vector == TIMER ? &STATE->ticks : &STATE->exceptions) += 1;
    if (frame->vector == OTHER_SEGMENT) STATE->segment ^= 1;
    if (frame->vector == SS || frame->vector == GP || frame->vector == PF) {
        for (int at = 0; at < 8; at++) frame->pointers[at] = into_data(frame->pointers[at]);
        frame->rsp = into_data(frame->rsp);
    }
    if (place >= CODE_BYTES) {
        place = STATE->place;
    } else if (frame->vector < TIMER && frame->vector != DB && ++FAULTS_AT[place] == 3) {
        for (u32 at = 0; at < plan.to_next[place]; at++) ((volatile u8 *)CODE)[place + at] = 0x90;
    }
    go_on(frame, frame->vector == TIMER ? push_on(place) : behind(place));
}

static void make_memory(void)
{
    u64 state = plan.seed;
    for (u32 at = 0; at < CODE_BYTES / 8; at++) ((volatile u64 *)CODE)[at] = ((volatile u64 *)plan.code)[at];
    *(volatile u8 *)(CODE + CODE_BYTES) = 0xc3;
    // Small numbers, pointers, ordinary floating point, and any bits.
    for (u32 at = 0; at < FRAME_BYTES / 8; at++) {
        state = state * 6364136223846793005ul + 1442695040888963407ul;
        u64 kinds[] = {state >> 58, into_data(state >> 32), (state >> 9 & 0x007fffff007fffff) | 0x3f8000003f800000, state};
        ((volatile u64 *)DATA)[at] = kinds[state >> 40 & 3];
    }
}

static void make_tables(volatile struct tables *tables, u32 rotation)
{
    tables->root[0] = (u64)tables->pointers | OPEN;
    tables->pointers[0] = (u64)tables->directory | OPEN;
    tables->directory[0] = (u64)tables->low | PRESENT | WRITABLE;
    tables->directory[1] = (u64)tables->arena | OPEN;
    tables->directory[2] = LARGE_PAGE | LARGE | OPEN;
    for (u32 page = 0; page < 16; page++) {
        tables->low[0x80 + page] = (0x80 + page) << 12 | OPEN;
        tables->low[0xf0 + page] = (0xf0 + page) << 12 | OPEN;
    }
    // Three pages of code, the counters of loops, and the table.
    for (u32 page = 0; page < 4; page++) tables->arena[page] = (CODE + (page << 12)) | OPEN;
    tables->arena[4] = (u64)TABLES->arena | OPEN;
    for (u32 page = 16; page < 512; page++) tables->arena[page] = plan.pages[(page - 16 + rotation) % 32];
}

int main(void)
{
    struct { u16 limit; u64 base; } __attribute__((packed)) table = {sizeof descriptors - 1, (u64)descriptors};
    struct frame first;
    u32 features = 0, leaf = 1;

    descriptors[0x48 / 8] = 0x008ffb000000ffff; // ring 3, code of 16 bits
    task[9] = 0x8c000;
    __asm__ volatile("lgdt %0\n mov %w1, %%ds\n mov %w1, %%es" : : "m"(table), "r"(0x2b));
    load_task();
    for (int vector = 0; vector <= OTHER_SEGMENT; vector++) {
        set_gate(vector, all_entries[vector]);
        gates[vector].flags = vector == BP || vector == OTHER_SEGMENT ? 0xee01 : 0x8e01;
    }
    load_gates();
    write_msr(0x1b, 0xfee00100); // without the APIC, the timer's interrupts come from the PIC
    write_msr(0xc0000081, 0x0023000800000000);
    write_msr(0xc0000082, (u64)on_syscall);
    write_msr(0xc0000084, 0x200);
    __asm__ volatile("cpuid" : "+a"(leaf), "+c"(features) : : "rbx", "rdx");
    if (features >> 28 & 1) enable_avx();
    make_memory();
    make_tables(TABLES, 0);
    make_tables(OTHER_TABLES, 1);
    WRITE(cr3, TABLES->root);
    WRITE(cr0, READ(cr0) | plan.cr0);
    WRITE(cr4, READ(cr4) ^ plan.cr4);
    for (int at = 0; at < 8; at++) first.pointers[at] = DATA + at * 0x2000 + (at & 1 ? 0xf80 : 0x400);
    for (int at = 0; at < 7; at++) first.others[at] = at * (plan.seed + 1);
    first.rsp = DATA + 0x1f040;
    first.flags = 0;
    go_on(&first, plan.start);
    start_timer(23);
    __asm__ volatile("mov %0, %%rsp\n jmp resume" : : "r"(&first) : "memory");
    return 0;
}
