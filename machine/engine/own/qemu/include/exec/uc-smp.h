/* Several engines on one memory, each of them a CPU: see accel/tcg/uc-smp.inc.c. */
#ifndef UC_SMP_H
#define UC_SMP_H

#if defined(TARGET_AARCH64) || defined(TARGET_X86_64)
#define UC_SMP
#endif

#ifdef TARGET_X86_64
#define uc_smp_alone uc_smp_alone_x86_64
#define uc_smp_walk uc_smp_walk_x86_64
#define uc_smp_fill uc_smp_fill_x86_64
#endif

#define UC_SMP_MAX 8

typedef struct UcSmp {
    struct uc_struct *all[UC_SMP_MAX];
    uint32_t count;
    uint8_t bit; /* of this CPU, in @holders */
    uint8_t *holders;
    uint64_t pages;
    bool parallel; /* others may run now */
    bool denied; /* the last walk met a page that this CPU cannot have now */
    uc_smp_run run;
    uint64_t epoch[2]; /* of each half of the address space: a new one begins when the TLBs have nothing of it */
    struct UcSmpUse **uses;
    bool untracked; /* the TLBs may have any page that this CPU holds, whatever @uses says */
    bool ran; /* since its TLBs were last emptied for a swap */
} UcSmp;

/* What comes next concerns other CPUs. While they run, this one stops in front of the instruction. */
void uc_smp_alone(CPUState *cpu, uintptr_t retaddr);
/* Whether the page table at @paddr may be read, to translate @address. */
bool uc_smp_walk(CPUState *cpu, uint64_t address, hwaddr paddr);
/* Whether a TLB may get this page for this access. It may then allow @prot. */
bool uc_smp_fill(CPUState *cpu, uint64_t address, hwaddr paddr, MMUAccessType access, int *prot);

#ifdef TARGET_X86_64
/* uc_smp_alone(), if there are several CPUs. */
void x86_smp_alone(CPUArchState *env, uintptr_t retaddr);
/* Whether a walk may set a bit in the entry at @paddr, which is at @ram. */
bool x86_smp_mark(CPUArchState *env, hwaddr paddr, ram_addr_t ram);
/* Before an exception is delivered: a parallel run holds it back and ends, and another run takes it up. */
void x86_smp_exception(CPUState *cpu);
/* After it was. */
void x86_smp_delivered(CPUState *cpu);
#endif

#endif
