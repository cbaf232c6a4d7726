// Uses hardware version 3 as the drivers of FreeBSD, OpenBSD and Windows do, and prints what it finds. Then it prints the length of each
// frame that arrives, and reads the CD for each byte that is typed.
#include "board.h"

enum { NIC = 0x1000, DISK = 0x1001, SCSI = 0x1004, RNG = 0x1005 };
enum { FEATURES = 0, ACCEPTED = 4, PAGE = 8, SIZE = 12, SELECT = 14, NOTIFY = 16, STATUS = 18, CONFIG = 20 };
enum { SIZE_MAX = 1 << 1, CONTROL = 1 << 17 | 1 << 18 | 1 << 23, INDIRECT = 1 << 28 };
enum { NEXT = 1, WRITE = 2, TABLE = 4 };
#define DATA ((volatile u8 *)0x400000)
#define RECEIVED ((volatile u8 *)0x500000)
#define HYPERCALL_PAGE 0x600000

struct buffer {
    const volatile void *at;
    u32 bytes;
    u16 flags, next;
};
struct queue {
    u16 port, number, size;
    volatile struct buffer *descriptors;
    volatile u16 *available, *used;
};

static void out_16(u16 port, u16 value) { __asm__ volatile("outw %0, %1" : : "a"(value), "d"(port) : "memory"); }
static void out_32(u16 port, u32 value) { __asm__ volatile("outl %0, %1" : : "a"(value), "d"(port)); }
static u32 in_32(u16 port)
{
    u32 value;
    __asm__ volatile("inl %1, %0" : "=a"(value) : "d"(port));
    return value;
}

static void say(const char *name, u64 value)
{
    while (*name) put(*name++);
    put(' ');
    put_hex(value);
}

// Returns the device's ports.
static u16 start(u16 id, u32 features)
{
    for (u32 slot = 0; slot < 32; slot++) {
        u16 port = 0xc000 + slot * 0x80;
        out_32(0xcf8, 1u << 31 | slot << 11);
        if (in_32(0xcfc) != (id << 16 | 0x1af4)) continue;
        out_32(0xcf8, 1u << 31 | slot << 11 | 0x10), out_32(0xcfc, port);
        out_32(0xcf8, 1u << 31 | slot << 11 | 0x04), out_32(0xcfc, 5);
        out(port + STATUS, 3);
        out_32(port + ACCEPTED, features | INDIRECT);
        return port;
    }
    return 0;
}

static struct queue queue(u16 port, u16 number)
{
    static u64 pages = 0x200000;
    u64 at = pages += 0x4000;
    out_16(port + SELECT, number);
    u16 size = in_32(port + SIZE);
    out_32(port + PAGE, at >> 12);
    return (struct queue){port, number, size, (void *)at, (void *)(at + 16 * size), (void *)((at + 18 * size + 6 + 4095) & ~4095)};
}

// Offers a chain in an indirect table.
static void offer(struct queue *queue, struct buffer *chain, int count)
{
    for (int at = 0; at + 1 < count; at++) chain[at].flags |= NEXT, chain[at].next = at + 1;
    queue->descriptors[0] = (struct buffer){chain, 16 * count, TABLE};
    queue->available[1]++;
    out_16(queue->port + NOTIFY, queue->number);
}

static int is_done(struct queue *queue) { return queue->used[1] == queue->available[1]; }
static u16 written(struct queue *queue) { return queue->used[4 + 4 * ((queue->used[1] - 1) % queue->size)]; }

static u16 request(struct queue *queue, struct buffer *chain, int count)
{
    offer(queue, chain, count);
    while (!is_done(queue)) {}
    return written(queue);
}

// FreeBSD reads from the RNG before it says that its driver is ready.
static void disk_and_rng(void)
{
    static const u64 second_sector[] = {0, 1};
    struct queue disk = queue(start(DISK, 0), 0);
    out(disk.port + STATUS, 7);
    say("disk features", in_32(disk.port + FEATURES) & (SIZE_MAX | INDIRECT));
    say("sectors", in_32(disk.port + CONFIG));
    request(&disk, (struct buffer[]){{second_sector, 16}, {DATA, 1 << 20, WRITE}, {RECEIVED, 1, WRITE}}, 3);
    say("read", DATA[(1 << 20) - 1] << 8 | RECEIVED[0]);
    u16 port = start(RNG, 0);
    struct queue rng = port ? queue(port, 0) : disk;
    say("random bytes", port ? request(&rng, (struct buffer[]){{DATA, 8, WRITE}}, 1) : 0);
}

static struct queue nic(void)
{
    static const u8 set_mac[] = {1, 1, 2, 9, 9, 9, 9, 9}, not_promiscuous[] = {0, 0, 0};
    u16 port = start(NIC, CONTROL);
    struct queue receive = queue(port, 0), transmit = queue(port, 1), control = queue(port, 2);
    out(port + STATUS, 7);
    request(&control, (struct buffer[]){{set_mac, 8}, {DATA, 1, WRITE}}, 2);
    request(&control, (struct buffer[]){{not_promiscuous, 3}, {DATA + 1, 1, WRITE}}, 2);
    say("MAC address", (u64)(DATA[0] | DATA[1]) << 32 | in_32(port + CONFIG));
    request(&transmit, (struct buffer[]){{RECEIVED, 10}, {DATA + 2, 9014}}, 2);
    return receive;
}

static void board(void)
{
    u32 a, b, c, d;
    __asm__ volatile("cpuid" : "=a"(a), "=b"(b), "=c"(c), "=d"(d) : "a"(0x40000001));
    say("interface", a);
    __asm__ volatile("cpuid" : "=a"(a), "=b"(b), "=c"(c), "=d"(d) : "a"(0x40000004));
    say("advice", a);
    __asm__ volatile("wrmsr" : : "c"(0x40000000), "a"(1), "d"(0));
    __asm__ volatile("wrmsr" : : "c"(0x40000001), "a"(HYPERCALL_PAGE | 1), "d"(0) : "memory");
    say("hypercall", ((u64(*)(void))HYPERCALL_PAGE)());
    out(0x70, 4);
    a = in(0x71);
    out(0x70, 2);
    say("clock", a << 8 | in(0x71));
    out(0x3fa, 7), out(0x3fc, 0x10);
    for (int byte = 0; byte < 18; byte++) out(0x3f8, 0);
    a = in(0x3fd);
    out(0x3fa, 7), out(0x3fc, 0);
    say("overrun", a >> 1 & 1);
}

int main(void)
{
    static const u8 first_block[51] = {1, 0, 0x40, [19] = 0x28, [27] = 1};
    static struct buffer room[] = {{RECEIVED, 10, WRITE}, {RECEIVED + 10, 9018, WRITE}};
    board();
    disk_and_rng();
    struct queue receive = nic(), cd = queue(start(SCSI, 0), 2);
    out(cd.port + STATUS, 7);
    for (offer(&receive, room, 2);;) {
        if (is_done(&receive)) {
            say("frame", written(&receive) - 10);
            offer(&receive, room, 2);
        }
        if (in(0x3fd) & 1 && in(0x3f8)) {
            u32 page, high;
            request(&cd, (struct buffer[]){{first_block, 51}, {DATA, 108 + 2048, WRITE}}, 2);
            say(DATA[10] ? "sense" : "CD", DATA[DATA[10] ? 24 : 108]);
            __asm__ volatile("rdmsr" : "=a"(page), "=d"(high) : "c"(0x40000001));
            if (page != (HYPERCALL_PAGE | 1)) say("hypercall page", page);
        }
    }
}
