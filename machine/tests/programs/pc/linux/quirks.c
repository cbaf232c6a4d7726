/* What emulators of an x86-64 processor get wrong, asked from inside Linux. Each line, "quirk NAME ...", is the same on every correct
 * processor, so the test compares it with what the host's own processor says. Static: it runs in any Linux.
 *
 * usage: quirks [NAME]     (prints every single result of this floating-point operation, too) */
#define _GNU_SOURCE
#include <pthread.h>
#include <setjmp.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/ptrace.h>
#include <sys/user.h>
#include <sys/wait.h>
#include <ucontext.h>
#include <unistd.h>

#include "vectors.h"
#include "integers.h"

enum { PAGE = 4096 };

static void check(int ok, const char *what)
{
    if (!ok) {
        perror(what);
        exit(1);
    }
}

static uint8_t *pages(size_t bytes, int protection)
{
    void *at = mmap(NULL, bytes, protection, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    check(at != MAP_FAILED, "mmap");
    return at;
}

/* A function that returns `value`: mov $value, %eax; ret. */
static void write_function(uint8_t *at, uint32_t value)
{
    at[0] = 0xb8;
    memcpy(at + 1, &value, 4);
    at[5] = 0xc3;
}

static int call(const void *at) { return ((int (*)(void))(uintptr_t)at)(); }

/* Code written through one mapping and run through another, without a barrier. One function lies over the end of a page. */
static void alias(void)
{
    static const int places[] = {0, 64, 100, PAGE - 3, PAGE + 64};
    int file = memfd_create("code", 0), wrong = 0;
    check(file >= 0 && ftruncate(file, 2 * PAGE) == 0, "memfd");
    uint8_t *writable = mmap(NULL, 2 * PAGE, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    uint8_t *executable = mmap(NULL, 2 * PAGE, PROT_READ | PROT_EXEC, MAP_SHARED, file, 0);
    check(writable != MAP_FAILED && executable != MAP_FAILED, "mmap");
    for (int round = 0; round < 1000; round++) {
        for (int place = 0; place < 5; place++) write_function(writable + places[place], round + place * 1000);
        for (int place = 0; place < 5; place++) wrong += call(executable + places[place]) != round + place * 1000;
        writable[PAGE + 1]++; /* the upper half of the one over the end */
        wrong += call(executable + PAGE - 3) != round + 3000 + (1 << 24);
        writable[PAGE + 1]--;
    }
    printf("quirk alias wrong=%d of 6000\n", wrong);
}

/* An instruction that rewrites the next one, and a loop that counts in its own code. */
static void itself(void)
{
    uint8_t *code = pages(PAGE, PROT_READ | PROT_WRITE | PROT_EXEC);
    static const uint8_t next[] = {0x40, 0x88, 0x3d, 1, 0, 0, 0,   /* mov %dil, 1(%rip) */
                                   0xb8, 0, 0, 0, 0, 0xc3};        /* mov $0, %eax; ret */
    static const uint8_t loop[] = {0xb9, 200, 0, 0, 0,             /* mov $200, %ecx */
                                   0xff, 0x05, 1, 0, 0, 0,         /* 1: incl 1(%rip) */
                                   0xb8, 0, 0, 0, 0,               /* mov $0, %eax */
                                   0xff, 0xc9, 0x75, 0xf1, 0xc3};  /* dec %ecx; jne 1b; ret */
    int wrong = 0;
    memcpy(code, next, sizeof next);
    for (int value = 0; value < 128; value++) wrong += ((int (*)(int))(uintptr_t)code)(value) != value;
    memcpy(code + 100, loop, sizeof loop);
    int first = call(code + 100), second = call(code + 100);
    printf("quirk itself wrong=%d of 128 loop=%d,%d\n", wrong, first, second);
}

static sigjmp_buf back;
static volatile struct {
    int number, code, trap;
    long error;
    uintptr_t address;
} caught;

static void on_fault(int number, siginfo_t *information, void *context)
{
    const greg_t *registers = ((ucontext_t *)context)->uc_mcontext.gregs;
    caught.number = number;
    caught.code = information->si_code;
    caught.trap = (int)registers[REG_TRAPNO];
    caught.error = registers[REG_ERR];
    caught.address = (uintptr_t)information->si_addr;
    siglongjmp(back, 1);
}

/* Runs the code; says which signal came, why, and how far from `base` its address was. */
#define FAULT(name, base, ...)                                                                                        \
    do {                                                                                                              \
        memset((void *)&caught, 0, sizeof caught);                                                                    \
        if (sigsetjmp(back, 1) == 0) {                                                                                \
            __VA_ARGS__;                                                                                              \
        }                                                                                                             \
        printf("quirk faults %s signal=%d code=%d trap=%d error=%lx address=%+lld\n", name, caught.number, caught.code, \
               caught.trap, caught.error, (base) == 0 ? 0 : (long long)(caught.address - (uintptr_t)(base)));          \
    } while (0)
#define RUN(...) __asm__ volatile(__VA_ARGS__)

static void faults(void)
{
    static const int signals[] = {SIGSEGV, SIGILL, SIGBUS, SIGTRAP, SIGFPE};
    struct sigaction action = {.sa_sigaction = on_fault, .sa_flags = SA_SIGINFO | SA_NODEFER};
    uint8_t *constant = pages(2 * PAGE, PROT_READ), *code = pages(2 * PAGE, PROT_READ | PROT_WRITE | PROT_EXEC);

    for (size_t i = 0; i < sizeof signals / sizeof *signals; i++) sigaction(signals[i], &action, NULL);
    check(mprotect(code + PAGE, PAGE, PROT_NONE) == 0, "mprotect");
    FAULT("read-low", 8, RUN("mov 16, %%eax" : : : "eax"));
    FAULT("write-constant", constant, RUN("movb $1, (%0)" : : "r"(constant + PAGE + 1) : "memory"));
    FAULT("write-over-end", code, RUN("movq $1, (%0)" : : "r"(code + PAGE - 4) : "memory"));
    FAULT("read-kernel", 0, RUN("mov (%0), %%al" : : "r"(0xffff888000000000) : "eax"));
    FAULT("read-nowhere", 0, RUN("mov (%0), %%al" : : "r"(0x123456789abcdef0) : "eax"));
    FAULT("run-data", constant, call(constant));
    memset(code + PAGE - 4, 0x90, 4);
    FAULT("run-over-end", code, call(code + PAGE - 4));
    code[PAGE - 3] = 0xb8; /* mov $..., %eax, of which a half is there */
    FAULT("run-half", code, call(code + PAGE - 3));
    FAULT("undefined", 0, RUN("ud2"));
    FAULT("too-long", 0, RUN(".fill 15, 1, 0x66\n nop"));
    FAULT("lock-register", 0, RUN(".byte 0xf0, 0xff, 0xc0")); /* lock inc %eax */
    FAULT("int3", 0, RUN("int3"));
    FAULT("int-closed", 0, RUN("int $0x21"));
    FAULT("halt", 0, RUN("hlt"));
    FAULT("port", 0, RUN("in $0x60, %%al" : : : "eax"));
    FAULT("control-register", 0, RUN("mov %%cr3, %%rax" : : : "rax"));
    FAULT("model-register", 0, RUN("wrmsr" : : "a"(0), "c"(0), "d"(0)));
    FAULT("segment", 0, RUN("mov %0, %%ds" : : "r"(0x1234)));
    FAULT("divide-by-zero", 0, RUN("xor %%ecx, %%ecx\n div %%ecx" : : "a"(1), "d"(0) : "ecx", "cc"));
    FAULT("divide-overflow", 0, RUN("idivl %0" : : "r"(-1), "a"(0), "d"(1u << 31) : "cc"));
    FAULT("x87", 0, RUN("fninit\n fldcw %0\n fld1\n fldz\n fdivrp\n fwait" : : "m"((const uint16_t){0x37b})));
    RUN("fninit");
    for (size_t i = 0; i < sizeof signals / sizeof *signals; i++) signal(signals[i], SIG_DFL);
}

static atomic_int counted;
static __int128 wide __attribute__((aligned(16)));
static int guarded;
static pthread_mutex_t guard = PTHREAD_MUTEX_INITIALIZER;

static void *count(void *nothing)
{
    for (int i = 0; i < 20000; i++) {
        atomic_fetch_add(&counted, 1);
        pthread_mutex_lock(&guard);
        guarded++;
        pthread_mutex_unlock(&guard);
        RUN("mov (%0), %%rax\n mov 8(%0), %%rdx\n 1: mov %%rax, %%rbx\n mov %%rdx, %%rcx\n add $1, %%rbx\n adc $1, %%rcx\n"
            "lock cmpxchg16b (%0)\n jne 1b" : : "r"(&wide) : "rax", "rbx", "rcx", "rdx", "cc", "memory");
    }
    return nothing;
}

static void threads(void)
{
    pthread_t started[4];
    for (int i = 0; i < 4; i++) check(pthread_create(&started[i], NULL, count, NULL) == 0, "pthread_create");
    for (int i = 0; i < 4; i++) pthread_join(started[i], NULL);
    printf("quirk threads atomic=%d locked=%d wide=%llx,%llx\n", counted, guarded, (long long)(wide >> 64), (long long)wide);
}

/* Where a child stops that is stepped through strings, calls, shadows of interrupts and system calls. */
extern const char stepped[], stepped_end[];
static void step_through(void)
{
    static uint8_t from[8], to[8];
    RUN(".globl stepped, stepped_end\n stepped: mov $5, %%ecx\n rep movsb\n xor %%ecx, %%ecx\n rep stosb\n pushf\n popf\n"
        "mov %%ss, %%eax\n mov %%eax, %%ss\n nop\n nop\n call 1f\n jmp 2f\n 1: ret\n 2: mov $39, %%eax\n syscall\n"
        "mov $3, %%ecx\n 3: loop 3b\n stepped_end: nop" : : "S"(from), "D"(to) : "rax", "rcx", "r11", "cc", "memory");
}
static void trace(void)
{
    int status, steps = 0;
    struct user_regs_struct registers;
    pid_t child = fork();
    check(child >= 0, "fork");
    if (child == 0) {
        check(ptrace(PTRACE_TRACEME, 0, 0, 0) == 0, "ptrace");
        raise(SIGSTOP);
        step_through();
        _exit(7);
    }
    waitpid(child, &status, 0);
    printf("quirk trace");
    for (; steps < 100000; steps++) {
        check(ptrace(PTRACE_SINGLESTEP, child, 0, 0) == 0 && waitpid(child, &status, 0) == child, "step");
        if (WIFEXITED(status)) break;
        ptrace(PTRACE_GETREGS, child, 0, &registers);
        uintptr_t at = registers.rip - (uintptr_t)stepped;
        if (at <= (uintptr_t)(stepped_end - stepped)) printf(" %lx", at);
    }
    printf(" exit=%d\n", WEXITSTATUS(status));
}

int main(int argc, char **argv)
{
    if (argc > 1) wanted = argv[1];
    setvbuf(stdout, NULL, _IOLBF, 0);
    alias();
    itself();
    faults();
    threads();
    trace();
    old_floats();
    vector_floats();
    vector_integers(pages(PAGE, PROT_READ | PROT_WRITE | PROT_EXEC));
    integers(pages(PAGE, PROT_READ | PROT_WRITE | PROT_EXEC), pages(2 * PAGE, PROT_READ | PROT_WRITE) + PAGE);
    puts("quirks done");
    return 0;
}
