// Control registers, MSRs and non-canonical addresses.
#include "system.h"

#define APIC 0xfee00000ul
#define REFUSES(name, value) FAULTS(GP, 0, "1: mov %%rax, %%" #name, value, 0)
#define WRMSR "mov %%ebx, %%ecx\n mov %%rax, %%rdx\n shr $32, %%rdx\n 1: wrmsr"

static void control_registers(void)
{
    const u64 cr0 = READ(cr0), cr4 = READ(cr4);
    REFUSES(cr0, cr0 | 1ul << 32);
    REFUSES(cr0, cr0 | 1 << 29); // NW without CD
    REFUSES(cr0, cr0 & ~1ul);
    REFUSES(cr0, cr0 & 0xffff);
    REFUSES(cr3, (u64)ROOT | 1ul << 40);
    REFUSES(cr4, cr4 & ~0x20ul);
    for (int bit = 11; bit < 64; bit++) REFUSES(cr4, cr4 | 1ul << bit);
    REFUSES(cr8, 16);
    REFUSES(dr6, 1ul << 32);
    REFUSES(dr7, 1ul << 32);
    WRITE(cr0, cr0 | 0x100);
    CHECK(READ(cr0) == cr0 && READ(cr4) == cr4);
    TRY("smsw %%ebx", 0, -1);
    CHECK(result == cr0);
    // Firmware enables machine checks without a look at CPUID.
    CHECK(TRY("mov %%rax, %%cr4", cr4 | 0x40, 0) == NONE);
}

// CR8 holds back an interrupt that the APIC sends to itself.
static void task_priority(void)
{
    volatile u32 *const apic = (u32 *)PAGED;
    map(0, APIC | OPEN);
    set_gate(0x50, entries[31]);
    apic[0xf0 / 4] = 0x1ff;
    apic[0x80 / 4] = 0x9c;
    CHECK(READ(cr8) == 9);
    WRITE(cr8, 5);
    CHECK(READ(cr8) == 5 && apic[0x80 / 4] == 0x50);
    apic[0x300 / 4] = 0x40050;
    CHECK(TRY("sti\n nop\n nop\n cli", 0, 0) == NONE);
    FAULTS(31, 0, "sti\n nop\n mov %%rax, %%cr8\n 1: cli", 4, 0);
    apic[0xb0 / 4] = 0;
    // The shadow of STI ends with the first element of a string, and with PAUSE.
    apic[0x300 / 4] = 0x40050;
    FAULTS(31, 0, "mov %%rbx, %%rdi\n mov $9, %%ecx\n sti\n 1: rep stosb\n cli", 0, FREE);
    apic[0xb0 / 4] = 0;
    apic[0x300 / 4] = 0x40050;
    FAULTS(31, 0, "sti\n pause\n 1: cli", 0, 0);
    apic[0xb0 / 4] = 0;
}

static void model_registers(void)
{
    static const u32 addresses[] = {0xc0000082, 0xc0000083, 0xc0000100, 0xc0000101, 0xc0000102};
    for (int at = 0; at < 5; at++) {
        FAULTS(GP, 0, WRMSR, NOT_CANONICAL, addresses[at]);
        CHECK(TRY(WRMSR, -NOT_CANONICAL, addresses[at]) == NONE);
    }
    FAULTS(GP, 0, WRMSR, 0x1d01, 0xc0000080);        // EFER with SVME
    FAULTS(GP, 0, WRMSR, 0xc01, 0xc0000080);         // without LME
    FAULTS(GP, 0, WRMSR, 2ul << 56, 0x277);          // PAT
    FAULTS(GP, 0, WRMSR, 7, 0x2ff);                  // MTRRs: the default type,
    FAULTS(GP, 0, WRMSR, 1ul << 40 | 0x800, 0x201);  // a mask,
    FAULTS(GP, 0, WRMSR, 0x0300, 0x268);             // a fixed range
    FAULTS(GP, 0, WRMSR, 0, 0x400);                  // a bank of machine checks
    FAULTS(GP, 0, "mov $0x802, %%ecx\n 1: rdmsr", 0, 0); // the x2APIC
    CHECK(TRY(WRMSR, 0x0407050600070106, 0x277) == NONE);
    TRY("rdtsc\n mov %%eax, %%ebx\n mov $0x10, %%ecx\n rdmsr\n sub %%eax, %%ebx\n neg %%ebx", 0, 0);
    CHECK(result < 10000);
    FAULTS(GP, 0, "mov $4, %%ecx\n 1: rdpmc", 0, 0);
    FAULTS(GP, 0, RING3(2) "xor %%ecx, %%ecx\n 1: rdpmc", 0, 0);
    WRITE(cr4, READ(cr4) | 0x100);
    FAULTS(UD, 0, RING3(2) "xor %%ecx, %%ecx\n rdpmc\n 1: ud2", 0, 0);
    WRITE(cr4, READ(cr4) & ~0x100ul);
}

static void data_addresses(void)
{
    gates[SS].flags |= 1;
    gates[GP].flags |= 1;
    FAULTS(GP, 0, "1: mov (%%rax), %%al", NOT_CANONICAL, 0);
    FAULTS(GP, 0, "1: push (%%rax)", NOT_CANONICAL, 0);
    FAULTS(GP, 0, "1: mov %%gs:(%%rsp, %%rax), %%al", NOT_CANONICAL, 0);
    FAULTS(SS, 0, "1: mov (%%rsp, %%rax), %%al", NOT_CANONICAL, 0);
    FAULTS(SS, 0, "1: fldt (%%rsp, %%rax)", NOT_CANONICAL, 0);
    FAULTS(SS, 0, "mov %%rax, %%rsp\n 1: push (%%rbx)", NOT_CANONICAL + 64, FREE);
    FAULTS(SS, 0, "mov %%rax, %%rsp\n 1: ret", NOT_CANONICAL, 0);
    FAULTS(SS, 0, "mov %%rax, %%rsp\n 1: iretq", NOT_CANONICAL, 0);
    FAULTS(GP, 0, "push %%rax\n pushw $0\n 1: lidt (%%rsp)", NOT_CANONICAL, 0);
    // The flags are those of the instruction before.
    FAULTS(SS, 0, "cmp %%eax, %%eax\n 1: add (%%rsp, %%rax), %%eax", NOT_CANONICAL, 0);
    CHECK(fault.flags == (FLAG_RF | 0x46));
}

// The instruction at label 1 faults, and leaves RSP.
#define STAYS(before, jump) \
    FAULTS(GP, 0, before "\n mov %%rsp, %%rbx\n 1:" jump, NOT_CANONICAL, 0); \
    CHECK(fault.rsp == result)

static void targets(void)
{
    STAYS("", "jmp *%%rax");
    STAYS("", "call *%%rax");
    STAYS("push %%rax", "ret");
    STAYS("push %%rax", "ret $8");
    STAYS("push %%rax", "ret $400");
    FAULTS(GP, 0, "push %%rax\n mov $16, %%ecx\n mov %%ecx, %%ss\n 1: ret", NOT_CANONICAL, 0); // in the shadow
    STAYS("push $8\n push %%rax", "lretq");
    STAYS("push $16\n push %%r14\n push $2\n push $8\n push %%rax", "iretq");
    set_gate(0x40, (void *)NOT_CANONICAL);
    STAYS("", "int $0x40");
    // On AMD's processors SYSRET ends, and the fetch faults.
    write_msr(0xc0000081, 0x0023000800000000);
    CHECK(TRY("mov %%rax, %%rcx\n mov $2, %%r11d\n sysretq", NOT_CANONICAL, 0) == GP);
    CHECK(fault.rip == NOT_CANONICAL && fault.cs == 0x33);
}

int main(void)
{
    static void (*const groups[])(void) = {control_registers, task_priority, model_registers, data_addresses, targets};
    repeat(groups[seed]);
}
