// A PC's firmware. As tiny.s, it appends each typed byte to a text in sector 0 of its disk, and prints "COUNT TEXT". The disk is on AHCI.
#include "../../../machine/tests/programs/pc/board.h"

#define AHCI 0x80000000ul
#define PORT(offset) (*(volatile u32 *)(AHCI + 0x100 + (offset)))
#define HEADER ((volatile u32 *)0x200000)
#define RECEIVED 0x200400
#define TABLE ((volatile u32 *)0x200800)
#define SECTOR ((volatile char *)0x201000)

struct gate gates[256] __attribute__((aligned(16)));

static void out_word(u16 port, u32 word) { __asm__ volatile("outl %0, %1" : : "a"(word), "d"(port)); }

static void select_register(u32 device, u32 place) { out_word(0xcf8, 1u << 31 | device << 11 | place); }

static u32 class_of(u32 device)
{
    u32 word;
    select_register(device, 8);
    __asm__ volatile("inl %1, %0" : "=a"(word) : "d"((u16)0xcfc));
    return word >> 16;
}

static void start_disk(void)
{
    u32 device = 0;
    while (class_of(device) != 0x0106) device++;
    ((volatile u64 *)0x4000)[0] = AHCI | 0x87;
    ((volatile u64 *)0x2000)[2] = 0x4007; // start.S made the tables
    select_register(device, 0x24);
    out_word(0xcfc, AHCI);
    select_register(device, 4);
    out(0xcfc, 6);
    PORT(0x00) = (u64)HEADER;
    PORT(0x08) = RECEIVED;
    PORT(0x18) = 0x11; // it receives, and runs commands
}

// READ DMA EXT or WRITE DMA EXT of sector 0.
static void transfer(int writes)
{
    HEADER[0] = 1 << 16 | writes << 6 | 5;
    HEADER[2] = (u64)TABLE;
    TABLE[0] = (writes ? 0x35 : 0x25) << 16 | 0x8027;
    TABLE[1] = 0x40 << 24;
    TABLE[3] = 1;
    TABLE[32] = (u64)SECTOR;
    TABLE[35] = 511;
    PORT(0x38) = 1;
    while (PORT(0x38)) {}
}

__attribute__((naked)) static void ticked(void) { __asm__ volatile("push %rax\n mov $0x20, %al\n out %al, $0x20\n pop %rax\n iretq"); }

int main(void)
{
    start_disk();
    set_gate(0x20, ticked);
    load_gates();
    __asm__ volatile("wrmsr" : : "c"(0x1b), "a"(0xfee00100), "d"(0)); // without its APIC, the vCPU hears the PIC
    start_timer(0);
    for (char count = '1';; count++) {
        while (!(in(0x3fd) & 1)) __asm__ volatile("sti\n hlt\n cli");
        transfer(0);
        int end = 0;
        while (SECTOR[end]) end++;
        SECTOR[end] = in(0x3f8);
        transfer(1);
        SECTOR[0] = 0;
        transfer(0);
        put(count);
        put(' ');
        for (int at = 0; SECTOR[at]; at++) put(SECTOR[at]);
        put('\n');
    }
}
