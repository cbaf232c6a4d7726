// Gives each PCI device its addresses, and then makes the accesses of a generated plan, round after round.
// systems/pc/fuzzed/driver.rs writes the plan into the ROM, and has the same addresses.
#include "board.h"

enum { OUT, IN, STORE, LOAD, STORE_LOADED, END };

struct gate gates[256] __attribute__((aligned(16)));
volatile struct {
    u64 mark;
    struct { u16 kind, bytes; u32 address; u64 value; } steps[3000];
} plan = {0x706c616e706c616e};

#define HASH (*(volatile u64 *)0x200000)
#define WINDOW 0x80000000ul

static void out_word(u16 port, u32 word) { __asm__ volatile("outl %0, %1" : : "a"(word), "d"(port)); }

static u32 configure(u32 device, u32 place, u32 value)
{
    out_word(0xcf8, 1u << 31 | device << 11 | place);
    out_word(0xcfc, value);
    __asm__ volatile("inl %w1, %0" : "=a"(value) : "d"(0xcfc));
    return value;
}

// A device's registers or memory are at its main address. MSI-X, or the registers of a VGA, are 16 MiB behind.
static void place(u32 device)
{
    u32 has_main = 0;
    for (u32 bar = 0; bar < 6; bar++) {
        u32 kind = configure(device, 0x10 + 4 * bar, -1), is_main = kind && !(kind & 1) && bar != 1 && !has_main;
        configure(device, 0x10 + 4 * bar, kind & 1 ? 0xc000 + (device << 8) : WINDOW + (device << 25) + (!is_main << 24));
        has_main |= is_main;
    }
    configure(device, 4, 7);
}

static u64 access(u32 kind, u32 bytes, u64 at, u64 value)
{
    switch (kind << 4 | bytes) {
    case OUT << 4 | 1: out(at, value); return 0;
    case OUT << 4 | 2: __asm__ volatile("outw %w0, %w1" : : "a"(value), "d"(at)); return 0;
    case OUT << 4 | 4: out_word(at, value); return 0;
    case IN << 4 | 1: return in(at);
    case IN << 4 | 2: __asm__ volatile("inw %w1, %w0" : "+a"(value) : "d"(at)); return value;
    case IN << 4 | 4: __asm__ volatile("inl %w1, %k0" : "=a"(value) : "d"(at)); return value;
    case STORE << 4 | 1: return *(volatile u8 *)at = value;
    case STORE << 4 | 2: return *(volatile u16 *)at = value;
    case STORE << 4 | 4: return *(volatile u32 *)at = value;
    case STORE << 4 | 8: return *(volatile u64 *)at = value;
    case LOAD << 4 | 1: return *(volatile u8 *)at;
    case LOAD << 4 | 2: return *(volatile u16 *)at;
    case LOAD << 4 | 4: return *(volatile u32 *)at;
    default: return *(volatile u64 *)at;
    }
}

// Returns with interrupts off: nobody removes the reason.
__attribute__((naked)) static void interrupted(void) { __asm__ volatile("andl $~0x200, 16(%rsp)\n iretq"); }

int main(void)
{
    for (u64 page = 0; page < 1024; page++) ((u64 *)0x4000)[page] = (WINDOW + (page << 21)) | 0x87;
    ((volatile u64 *)0x2000)[2] = 0x4007; // start.S made the tables
    ((volatile u64 *)0x2000)[3] = 0x5007;
    for (int vector = 0; vector < 256; vector++) set_gate(vector, interrupted);
    load_gates();
    for (u32 device = 2; device < 20; device++) place(device);
    for (u64 last = 0;;) {
        for (u32 at = 0; plan.steps[at].kind != END; at++) {
            u32 kind = plan.steps[at].kind;
            u64 value = kind == STORE_LOADED ? last & plan.steps[at].value : plan.steps[at].value;
            last = access(kind == STORE_LOADED ? STORE : kind, plan.steps[at].bytes, plan.steps[at].address, value);
            HASH = HASH * 31 + last;
            __asm__ volatile("sti");
        }
        put('.');
    }
}
