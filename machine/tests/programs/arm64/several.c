// Four processors: the firmware, the interrupt controller, timers, and what one changes under another. Prints what QEMU prints.
#include "several.h"

#define WAIT(condition) while (!(condition)) __asm__ volatile("yield" : : : "memory")

static u64 (*volatile tasks[4])(void);
static volatile u64 results[4], counter, pages[2][512] PAGES;
static u32 code[1024] PAGES;

void other(void)
{
    set_up();
    for (;;) {
        WAIT(tasks[ME]);
        results[ME] = tasks[ME]();
        DSB();
        tasks[ME] = 0;
    }
}

static u64 result(int number)
{
    WAIT(!tasks[number]);
    return results[number];
}

static u64 on(int number, u64 (*task)(void))
{
    tasks[number] = task;
    return result(number);
}

static u64 identity(void) { return READ(mpidr_el1) << 32 | REG(GICD + 0x800); }
static u64 pending(void) { return REG(GICC + 0x18) & 0x3ff; }
static u64 senders(void) { return REG(GICD + 0xf24); }
static u64 send_to_1(void) { return REG(GICD + 0xf00) = 2 << 16 | 5; }
static u64 look(void) { return *(volatile u64 *)WINDOW; }
static u64 remap(void) { return leaves[0] = LEAF(pages[1]); }
static u64 leave(void) { tasks[ME] = 0; return firmware(CPU_OFF, 0, 0, 0); }

static u64 interrupt(void)
{
    u32 id;
    while ((id = REG(GICC + 0xc)) == 1023) WFI();
    WRITE(cntv_ctl_el0, 0);
    return REG(GICC + 0x10) = id;
}

static u64 timer(void)
{
    WRITE(cntv_tval_el0, 1000);
    WRITE(cntv_ctl_el0, 1);
    return interrupt();
}

static u64 count(void)
{
    for (int round = 0; round < 100; round++) {
        add(&counter, 1);
        work(3000 + 100 * ME);
    }
    return 0;
}

int main(void)
{
    set_up();
    show("count", (REG(GICD + 4) >> 5 & 7) + 1);
    show("off", firmware(AFFINITY_INFO, 1, 0, 0));
    show("started", start(1) | start(2) | start(3));
    show("identity", on(3, identity));
    show("again", -start(3));
    show("nobody", -start(4));

    tasks[1] = tasks[2] = tasks[3] = count;
    count();
    WAIT(!tasks[1] && !tasks[2] && !tasks[3]);
    show("counter", counter);

    on(3, send_to_1);
    on(2, send_to_1);
    show("senders", on(1, senders));
    show("first", on(1, interrupt));
    show("second", on(1, interrupt));
    tasks[1] = tasks[2] = tasks[3] = interrupt;
    work(10000);
    REG(GICD + 0xf00) = 1 << 24 | 7;
    show("others", result(1) << 8 | result(2) << 4 | result(3));
    show("timer", on(2, timer));
    *(volatile u8 *)(GICD + 0x800 + 40) = 1 << 2;
    REG(GICD + 0x104) = REG(GICD + 0x204) = 1 << 8;
    show("not here", pending() & on(1, pending));
    show("there", on(2, interrupt));
    show("pending", REG(GICD + 0x204) >> 8 & 1);

    // The processor that has the old translation changes the table, and another one invalidates it.
    pages[0][0] = 0xa;
    pages[1][0] = 0xb;
    leaves[0] = LEAF(pages[0]);
    show("mapped", on(1, look));
    on(1, remap);
    __asm__ volatile("dsb ish\n tlbi vaae1is, %0\n dsb ish\n isb" : : "r"(WINDOW >> 12) : "memory");
    show("remapped", on(1, look));

    for (int value = 1; value < 3; value++) {
        code[0] = 0xd2800000 | value << 5; // mov x0, #value
        code[1] = 0xd65f03c0;              // ret
        synchronize(code, 8);
        show("code", on(2, (void *)code));
    }

    on(1, leave);
    WAIT(firmware(AFFINITY_INFO, 1, 0, 0) == 1);
    show("restarted", start(1));
    show("identity", on(1, identity));
    show("exceptions", taken.count);
    return 0;
}
