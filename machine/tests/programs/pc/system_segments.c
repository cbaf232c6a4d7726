// Far transfers, system calls and tasks.
#include "system.h"

#define COMPATIBLE "push $0x18\n push $7f\n lretq\n .code32\n 7:"

static void rights(void)
{
    // Ring 3 has its stack in a page of the kernel.
    map(0, FREE | PRESENT | WRITABLE);
    *(volatile u64 *)(FREE + 0x1000) = 0x33ul << 32;
    FAULTS(PF, 7, RING3(2) "mov %%rax, %%rsp\n 1: lcall *(%%rbx)", PAGED + 64, FREE + 0x1000);
    FAULTS(PF, 5, RING3(2) "mov %%rax, %%rsp\n 1: lretq", PAGED, 0);
    FAULTS(PF, 5, RING3(2) "mov %%rax, %%rsp\n 1: iretq", PAGED, 0);
    // It asks for virtual-8086 mode and for all ports.
    FAULTS(UD, 0, RING3(2) "mov %%rax, %%rsp\n movl $1f, (%%rax)\n movl $0x33, 4(%%rax)\n movl $0x23002, 8(%%rax)\n"
                  "movl $0x60000, 12(%%rax)\n movl $0x2b, 16(%%rax)\n iretl\n 1: ud2", FREE, 0);
    CHECK(fault.flags == (FLAG_RF | 2) && fault.cs == 0x33);
    // Ring 1 has a null SS.
    descriptors[0x48 / 8] = 0x00afbb000000ffff;
    FAULTS(GP, 0, "push $1\n push $0x60000\n push $2\n push $0x49\n push $2f\n iretq\n 2: mov %%eax, %%ss\n 1: mov %%cr0, %%rax", 1, 0);
    FAULTS(GP, 0, "1: mov %%eax, %%ss", 3, 0);
}

static void descriptors_are_checked(void)
{
    descriptors[0x48 / 8] = segment(0, 0xfff, 0x409b);
    FAULTS(GP, 0, "push $0x48\n push $0x1000\n 1: lretq", 0, 0);
    descriptors[0x48 / 8] = 0x00ef9b000000ffff; // both L and D
    FAULTS(GP, 0x48, "push $0x48\n push $1f\n 1: lretq", 0, 0);
    descriptors[0x48 / 8] = 0x00cf13000000ffff; // a stack that is not present
    FAULTS(SS, 0x48, "push $0x48\n push %%r14\n push $2\n push $8\n push $1f\n 1: iretq", 0, 0);
    FAULTS(GP, 0, "1: ltr %%ax", 0, 0);
    descriptors[0x48 / 8] = segment(FREE, 0xfff, 0x81); // a task of 16 bits
    FAULTS(GP, 0x48, "1: ltr %%ax", 0x48, 0);
    TRY("lar %%eax, %%ebx\n lsl %%eax, %%ebx", 0x48, 5);
    CHECK(result == 5);
    gates[UD].flags &= ~0x8000;
    FAULTS(NP, 8 * UD + 3, "1: ud2", 0, 0);
    FAULTS(NP, 8 * UD + 2, "1: int $6", 0, 0);
    gates[UD].flags |= 0x8001;
    CHECK(TRY("ud2", 0, 0) == UD && fault.handler_ss == 0x10);
    gates[UD].flags &= ~1;
}

static void long_mode(void)
{
    // A far call and a return of 32 bits have their stack above 4 GiB.
    POINTERS[4] = (u64)DIRECTORY | OPEN;
    FAULTS(UD, 0, "mov %%rax, %%rsp\n movl $2f, (%%rbx)\n movl $8, 4(%%rbx)\n lcall *(%%rbx)\n 1: ud2\n 2: lretl", 0x100060000, FREE);
    CHECK(fault.rsp == 0x100060000);
    // So has a call gate.
    descriptors[0x48 / 8] = 0x00008c0000080000 | (FREE + 64) >> 16 << 48 | 64;
    *(volatile u16 *)(FREE + 64) = 0x0b0f; // ud2
    CHECK(TRY("mov %%rax, %%rsp\n movl $0x48, 4(%%rbx)\n lcall *(%%rbx)", 0x100060000, FREE) == UD);
    CHECK(fault.rip == FREE + 64 && fault.rsp == 0x100060000 - 16);
    // A return to ring 3 makes GS null, and leaves its base.
    TRY("mov %%eax, %%gs", 0x10, 0);
    write_msr(0xc0000101, FREE + 64);
    FAULTS(UD, 0, RING3(2) "mov %%gs, %%ebx\n add %%gs:0, %%bx\n 1: ud2", 0, 0);
    CHECK(result == 0x0b0f);
    // SIDT stores all of the base, also with a prefix.
    TRY("push %%rax\n pushw $0\n lidt (%%rsp)\n data16 sidt (%%rsp)\n add $2, %%rsp\n pop %%rbx", 0x12345678, 0);
    load_gates();
    CHECK(result == 0x12345678);
}

static void system_calls(void)
{
    write_msr(0xc0000081, 0x0023000800000000);
    write_msr(0xc0000084, 0x41); // ZF and CF
    *(volatile u32 *)FREE = 0x0b0f; // ud2
    write_msr(0xc0000082, FREE);
    CHECK(TRY(RING3(0xcd7) "syscall", 0, 0) == UD && fault.flags == (FLAG_RF | 0xc96));
    gates[BP].flags |= 3 << 13;
    CHECK(TRY("mov $2f, %%ecx\n mov %%rax, %%r11\n sysretq\n 2: int3", FLAG_VM | FLAG_RF | 3, 0) == BP && fault.flags == 3);
    write_msr(0x174, 8);
    FAULTS(UD, 0, COMPATIBLE "1: sysexit", 0, 0);
}

// Outside of long mode, exceptions have these gates. They note the words on the stack, and lead back to the end of the TRY.
u64 old_gates[32];
volatile u32 frame[5];
struct { u16 limit; u32 base; } __attribute__((packed)) old_table;
__asm__(".code32\n .balign 16\n old_entries:\n .set vector, 0\n .rept 32\n .balign 16\n push $vector\n jmp on_old_fault\n"
        ".set vector, vector + 1\n .endr\n"
        "on_old_fault: mov $0x10, %eax\n mov %eax, %ds\n .irp at, 0, 4, 8, 12, 16\n popl frame + \\at\n .endr\n"
        "mov $0x80000013, %eax\n mov %eax, %cr0\n ljmp $8, $1f\n .code64\n 1: mov %r14, %rsp\n push $2\n popf\n jmp *%r15");
extern char old_entries[32][16];

// Runs `code` without paging, as the task 0x48. It must end in an exception, whose vector this gives.
#define LEGACY(code, a) \
    ({ \
        descriptors[0x48 / 8] = segment((u64)first, 103, 0x89); \
        TRY(COMPATIBLE "mov $0x13, %%ecx\n mov %%ecx, %%cr0\n lidt old_table\n mov $0x48, %%ecx\n ltr %%cx\n" code, a, 0); \
        load_gates(); \
        frame[0]; \
    })

static volatile u32 first[26] = {[1] = 0x80000, [2] = 0x10}, second[26];
static volatile u16 small[22];

// The task 0x50 begins at a UD2, in the ring of these selectors.
static void prepare_second(u32 code, u32 data)
{
    *(volatile u16 *)0x8000 = 0x0b0f;
    descriptors[0x50 / 8] = segment((u64)second, 103, 0x89);
    second[1] = 0x80000, second[2] = 0x10, second[8] = 0x8000, second[9] = 2, second[14] = 0x60000, second[25] = 0;
    second[18] = second[20] = second[21] = data, second[19] = code;
}

static void set_old_gates(void)
{
    for (int vector = 0; vector < 32; vector++) {
        const u64 to = (u64)old_entries[vector];
        old_gates[vector] = to >> 16 << 48 | 0x8e0000180000 | (to & 0xffff);
    }
    old_table.limit = sizeof old_gates - 1, old_table.base = (u64)old_gates;
}

static void tasks(void)
{
    set_old_gates();
    // A task of 32 bits is left for one of 16.
    prepare_second(0x18, 0x10);
    descriptors[0x58 / 8] = segment((u64)small, 43, 0x81);
    small[7] = 0x8000, small[8] = 2, small[13] = 0x7000, small[17] = small[19] = small[20] = 0x10, small[18] = 0x18;
    CHECK(LEGACY("ljmp $0x58, $0\n 1:", 0x12345678) == UD && frame[1] == 0x8000 && frame[2] == 0x18);
    CHECK(first[8] == label && first[10] == 0x12345678);
    // The new task of ring 3 has a bad DS.
    prepare_second(0x23, 0x2b);
    second[21] = 0x10;
    CHECK(LEGACY("ljmp $0x50, $0", 0) == TS && frame[1] == 0x10 && frame[2] == 0x8000 && frame[3] == 0x23);
    prepare_second(0x18, 0x10);
    second[25] = 1;
    CHECK(LEGACY("ljmp $0x50, $0", 0) == DB && frame[1] == 0x8000 && (READ(dr6) & 0x8000));
    WRITE(dr6, 0);
    // Ring 3 calls a task gate of ring 0.
    prepare_second(0x18, 0x10);
    old_gates[31] = 0x850000500000;
    CHECK(LEGACY("push $0x2b\n push $0x60000\n push $0x23\n push $1f\n lret\n 1: int $31", 0) == GP && frame[1] == 8 * 31 + 2);
    // PUSHF does not show virtual-8086 mode: pushfl; popl %ebx; ud2
    *(volatile u64 *)0x8000 = 0x0b0f5b669c66;
    CHECK(LEGACY(".rept 5\n push $0\n .endr\n push $0x7000\n push $0x23002\n push $0\n push $0x8000\n iret", 0) == UD);
    CHECK((u32)result == 0x3002 && (frame[3] & FLAG_VM));
}

// SS keeps its 32 bits in real mode. The handler of INT 0 at label 4 notes ESP.
static void real_mode(void)
{
    set_old_gates();
    descriptors[0x50 / 8] = segment(0xf0000, 0xffff, 0x9b);
    CHECK(LEGACY("movl $0xf0000000 + 4f - 0xf0000, 0x8000\n push $0x8000\n pushw $3\n lidt (%%esp)\n mov %%eax, %%esp\n"
                 "ljmp $0x50, $2f - 0xf0000\n .code16\n 2: mov $0x12, %%ecx\n mov %%ecx, %%cr0\n ljmp $0xf000, $3f - 0xf0000\n"
                 "3: int $0\n inc %%cx\n mov %%ecx, %%cr0\n ljmpl $0x18, $5f\n"
                 "4: mov %%esp, %%ebx\n iret\n"
                 ".code32\n 5: lidt old_table\n sub %%esp, %%ebx\n ud2", 0x60000) == UD);
    CHECK((int)result == -6);
}

int main(void)
{
    static void (*const groups[])(void) = {rights, descriptors_are_checked, long_mode, system_calls, tasks, real_mode};
    repeat(groups[seed]);
}
