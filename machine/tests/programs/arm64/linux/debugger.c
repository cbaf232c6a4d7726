// What the processor's checks look like to a program under Linux: a debugger's hardware breakpoints and watchpoints, an SP that is
// not aligned, and pointers with a tag.
#define _GNU_SOURCE
#include <asm/ptrace.h>
#include <elf.h>
#include <signal.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/ptrace.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <unistd.h>

static volatile uint64_t cells[2];

static __attribute__((noipa)) void visit(void)
{
    cells[0]++;
}

static void set(pid_t child, long kind, volatile void *address, uint32_t control)
{
    struct user_hwdebug_state state = {.dbg_regs = {{.addr = (uint64_t)address, .ctrl = control}}};
    ptrace(PTRACE_SETREGSET, child, kind, &(struct iovec){&state, offsetof(struct user_hwdebug_state, dbg_regs[1])});
}

// How often a child stops at `address`. Each time it takes one step without the comparator, as under gdb.
static int stops(long kind, volatile void *address, uint32_t control)
{
    int status, count = 0;
    const pid_t child = fork();
    if (child == 0) {
        ptrace(PTRACE_TRACEME, 0, 0, 0);
        raise(SIGSTOP);
        for (int round = 0; round < 20; round++) {
            visit();
            if (round % 4 == 0) cells[1] = round;
        }
        _exit(0);
    }
    waitpid(child, &status, 0);
    for (;;) {
        siginfo_t signal;
        set(child, kind, address, control);
        ptrace(PTRACE_CONT, child, 0, 0);
        waitpid(child, &status, 0);
        if (!WIFSTOPPED(status)) return count;
        ptrace(PTRACE_GETSIGINFO, child, 0, &signal);
        if (signal.si_code != TRAP_HWBKPT || signal.si_addr != address) return -1;
        count++;
        set(child, kind, address, control & ~1);
        ptrace(PTRACE_SINGLESTEP, child, 0, 0);
        waitpid(child, &status, 0);
    }
}

static int signal_of_a_misaligned_stack(void)
{
    int status;
    if (fork() == 0) {
        __asm__ volatile("sub sp, sp, #8\n ldr x0, [sp]\n add sp, sp, #8" : : : "x0");
        _exit(0);
    }
    wait(&status);
    return WTERMSIG(status);
}

// A page that is dropped reads as zero, also through a pointer with a tag.
static int dropped_page(void)
{
    char *page = mmap(0, 4096, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    volatile char *tagged = (char *)((uint64_t)page | 0x2aul << 56);
    *tagged = 1;
    madvise(page, 4096, MADV_DONTNEED);
    return *tagged;
}

int main(void)
{
    enum { ENABLED_AT_EL0 = 5, STORES = 16 };
    printf("breakpoints=%d ", stops(NT_ARM_HW_BREAK, visit, ENABLED_AT_EL0 | 15 << 5));
    printf("watchpoints=%d ", stops(NT_ARM_HW_WATCH, &cells[1], ENABLED_AT_EL0 | STORES | 255 << 5));
    printf("signal=%d ", signal_of_a_misaligned_stack());
    printf("dropped=%d\n", dropped_page());
    return 0;
}
