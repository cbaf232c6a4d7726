// A driver that nobody meant: random accesses of all widths and alignments to all devices, with interrupts.
#include "board.h"

struct gate gates[256] __attribute__((aligned(16)));
volatile u64 seed = 0x5eed5eed5eed5eed;

// In memory that a reset keeps, so that the guest does something else afterwards.
#define STATE (*(volatile u64 *)0x200000)
#define CARD 0x80000000ul
#define LEGACY 0xc000
#define APIC 0xfee00000ul
#define IO_APIC 0xfec00000ul
#define HPET 0xfed00000ul
#define FLASH 0xffe00000ul
#define ONE_OF(list) list[any() % (sizeof list / sizeof *list)]

static u32 any(void) { return (STATE = STATE * 6364136223846793005ul + (seed | 1)) >> 32; }

static u32 value(void)
{
    u32 values[] = {any(), any() % 256, any() % 16, 1u << any() % 32, any() % 16 << 4, -1};
    return ONE_OF(values);
}

static void out_word(u16 port, u32 word) { __asm__ volatile("outl %0, %1" : : "a"(word), "d"(port)); }

static void use_port(u16 port)
{
    u32 word = value();
    switch (any() % 8) {
    case 0: in(port); break;
    case 1: __asm__ volatile("inw %1, %w0" : "+a"(word) : "d"(port)); break;
    case 2: __asm__ volatile("inl %1, %0" : "=a"(word) : "d"(port)); break;
    case 3: __asm__ volatile("outw %w0, %1" : : "a"(word), "d"(port)); break;
    case 4: out_word(port, word); break;
    default: out(port, word);
    }
    STATE += word;
}

static void use_memory(u64 at)
{
    if (any() % 4 == 0) at += any() % 8 - 4ul;
    switch (any() % 8) {
    case 0: STATE += *(volatile u16 *)at; break;
    case 1: STATE += *(volatile u64 *)at; break;
    case 2: *(volatile u8 *)at = value(); break;
    case 3: *(volatile u16 *)at = value(); break;
    case 4: *(volatile u64 *)at = value(); break;
    default: *(volatile u32 *)at = value();
    }
}

static void configure(u32 device, u32 place) { out_word(0xcf8, 1u << 31 | device << 11 | place); }

// Returns with interrupts off: nobody removes the reason.
__attribute__((naked)) static void interrupted(void) { __asm__ volatile("andl $~0x200, 16(%rsp)\n iretq"); }

int main(void)
{
    static const u16 ports[] = {0x1f, 0x40, 0x40, 0x5e, 0x6f, 0x70, 0x9f, 0x3f8, 0x3fc, 0x4cf, 0x510, 0x514, 0x518, 0xb000, 0xb008, 0xfffc,
                                0x61, 0x1ce, 0x3c2, 0x3ce, 0x3d4, 0xafe0, 0xafe4};
    static const u8 places[] = {0x04, 0x10, 0x14, 0x60, 0x8c, 0x94, 0x94, 0x98, 0x9c, 0xfc};
    for (u64 page = 0; page < 1024; page++) ((u64 *)0x4000)[page] = (CARD + (page << 21)) | 0x87;
    ((volatile u64 *)0x2000)[2] = 0x4007; // start.S made the tables
    ((volatile u64 *)0x2000)[3] = 0x5007;
    for (int vector = 0; vector < 256; vector++) set_gate(vector, interrupted);
    load_gates();
    for (;;) {
        configure(2, 0x10);
        out_word(0xcfc, CARD);
        int has_ports = in(0xcfc) & 1; // a transitional device
        if (has_ports) {
            out_word(0xcfc, LEGACY);
            configure(2, 0x18);
            out_word(0xcfc, CARD);
        }
        configure(2, 0x14); // the table of MSI-X
        out_word(0xcfc, CARD + 0x4000);
        configure(2, 0x04);
        out(0xcfc, 7);
        for (int round = 0; round < 50; round++) {
            for (int port = 0; port < 4; port++) use_port(ONE_OF(ports) + any() % 4);
            if (has_ports) use_port(LEGACY + any() % 16 * 2);
            configure(any() % 4 ? any() % 5 : 18 + any() % 2, ONE_OF(places));
            use_port(0xcfc + any() % 4);
            use_memory(CARD + any() % 5 * 0x1000 + any() % 16 * 4 + 4);
            use_memory(APIC + any() % 64 * 16);
            *(volatile u32 *)IO_APIC = any() % 0x44;
            use_memory(IO_APIC + any() % 5 * 16);
            use_memory(HPET + (any() % 4 ? 0xf0 + any() % 32 * 4 : any() % 3 * 16));
            use_memory(0xa0000 + any() % 0x20000);
            use_memory(FLASH + any() % 33 * 0x1000);
            __asm__ volatile("sti");
        }
        if (any() % 8 == 0) use_port(0xcf9);
    }
}
