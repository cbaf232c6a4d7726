/* What x86 adds to uc-smp.inc.c. Part of cputlb.c. */

void x86_smp_alone(CPUArchState *env, uintptr_t retaddr)
{
    smp_device(env_cpu(env), retaddr);
}

/* The other holders keep the table: one more bit makes nothing wrong that their TLBs have. */
bool x86_smp_mark(CPUArchState *env, hwaddr paddr, ram_addr_t ram)
{
    UcSmp *smp = env->uc->smp;

    if (smp_holds(smp, paddr >> 12, true)) {
        return true;
    }
    if (smp->parallel) {
        smp->denied = true;
        return false;
    }
    for (uint32_t i = 0; i < smp->count; i++) {
        tb_invalidate_phys_range(smp->all[i], ram, ram + 4);
    }
    return true;
}

/*
 * A delivery accesses memory, and most cannot begin again if they are blocked half way. That of a page fault in long mode can, so from
 * revision 2 on a parallel run tries it. The fault stays held until that has succeeded.
 */
void x86_smp_exception(CPUState *cpu)
{
    CPUArchState *env = cpu->env_ptr;
    uc_x86_events *events = &env->events;
    const int vector = cpu->exception_index;

    if (cpu->uc->smp->parallel && vector >= 0 && vector < EXCP_INTERRUPT) {
        const bool tries = cpu->revision >= 2 && !events->held && vector == EXCP0E_PAGE && !env->exception_is_int &&
                           (env->hflags & HF_LMA_MASK);

        *events = (uc_x86_events){ .held = true, .is_int = env->exception_is_int, .vector = vector, .error_code = env->error_code,
                                   .next_rip = env->exception_is_int ? env->exception_next_eip : 0 };
        if (tries) {
            return;
        }
    }
    if (!events->held) {
        return;
    }
    if (cpu->uc->smp->parallel) {
        env->old_exception = -1;
        env->external_event = false;
        cpu->uc->smp->run.blocked = true;
        cpu->uc->stop_request = true;
        cpu->exception_index = EXCP_INTERRUPT;
        return;
    }
    cpu->exception_index = events->vector;
    env->exception_is_int = events->is_int;
    env->error_code = events->error_code;
    env->exception_next_eip = events->next_rip;
    if (!events->is_int && (events->vector == EXCP00_DIVZ || events->vector == EXCP08_DBLE ||
                            (events->vector >= EXCP0A_TSS && events->vector <= EXCP0E_PAGE))) {
        env->old_exception = events->vector; /* as check_exception() left it */
    }
    *events = (uc_x86_events){ 0 };
}

void x86_smp_delivered(CPUState *cpu)
{
    ((CPUArchState *)cpu->env_ptr)->events = (uc_x86_events){ 0 };
}

/*
 * An invalidation reaches only the engine that executes it. So global translations stay only as long as all CPUs use this
 * one engine, and the others' TLBs are empty meanwhile.
 */
UNICORN_EXPORT
void uc_x86_smp_swap(uc_engine *one, uc_engine *other)
{
    CPUArchState *a = one->cpu->env_ptr, *b = other->cpu->env_ptr;
    UcSmp *smp = one->smp;
    const uint32_t cflags = one->cpu->cflags_next_tb;
    const hwaddr root = b->cr[3] & PG_ADDRESS_MASK;
    /* Long mode ignores PSE, which Linux sets only on its first CPU. */
    bool keeps = (a->efer & MSR_EFER_LMA) && (a->cr[4] & CR4_PGE_MASK) && a->efer == b->efer &&
                 !((a->cr[4] ^ b->cr[4]) & ~CR4_PSE_MASK) && !((a->cr[0] ^ b->cr[0]) & CR0_WP_MASK) && smp_holds(smp, root >> 12, false);

    smp_swap_bytes(a, b, 0, offsetof(CPUArchState, xmm_regs[CPU_NB_REGS]));
    smp_swap_bytes(a, b, offsetof(CPUArchState, sysenter_cs), offsetof(CPUArchState, end_reset_fields));
    smp_swap_bytes(a, b, offsetof(CPUArchState, mtrr_fixed), offsetof(CPUArchState, mp_state));
    one->cpu->cflags_next_tb = other->cpu->cflags_next_tb;
    other->cpu->cflags_next_tb = cflags;
    for (uint32_t i = 0; i < smp->count; i++) {
        if (smp->all[i] != one && smp->all[i]->smp->ran) {
            smp->all[i]->smp->ran = keeps = false;
            tlb_flush_modes(smp->all[i]->cpu, ALL_MMUIDX_BITS);
        }
    }
    if (keeps) {
        uc_smp_walk(one->cpu, UINT64_MAX, root);
        cpu_x86_update_cr3(a, a->cr[3]);
    } else {
        tlb_flush_modes(one->cpu, ALL_MMUIDX_BITS);
    }
}
