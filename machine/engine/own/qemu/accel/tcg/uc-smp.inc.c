/*
 * Several engines on one memory. Part of cputlb.c.
 *
 * Each page has holders. They may read it, and a sole holder may write it. A CPU that runs alone takes what it needs. While CPUs
 * run in parallel, holders do not change: a CPU stops in front of whatever concerns another one. So none sees how far the others are.
 *
 * Invariants:
 * 1. A TLB allows only what the holders allow, so translated code checks nothing.
 * 2. A CPU holds the page tables from which its TLBs were filled. So whether it stops does not depend on what they have.
 * 3. A CPU holds the pages of which it has known or translated code. So it need not notice what others write.
 */

/* A page changes hands for a load or a store. A fetch is free: a cost there would let the end of a run depend on the host. */
#define UC_COST_TAKE 150
/* So many pages that nobody holds are taken together. */
#define UC_SMP_FRESH 16
/* So many pages have their UcSmpUse together. */
#define UC_SMP_CHUNK 512

/* What the TLBs may have of a page of memory, in one half of the address space. */
typedef struct UcSmpUse {
    uint16_t epoch; /* nothing, unless the half's ends so; an old one that does costs a flush at most */
    uint16_t index[2]; /* of the entries for loads and stores */
    uint8_t entries; /* how many; one more than fit: any */
    bool anywhere; /* it is a page table, or code */
} UcSmpUse;

/* What depends on the host has a record of its own: the @copies in a first level. */
static UcSmpUse *smp_use(UcSmp *smp, uint64_t page, bool upper, bool copies)
{
    UcSmpUse **chunk = &smp->uses[page / UC_SMP_CHUNK], *use;

    if (unlikely(*chunk == NULL)) {
        *chunk = g_new0(UcSmpUse, 4 * UC_SMP_CHUNK);
    }
    use = &(*chunk)[(copies * UC_SMP_CHUNK + page % UC_SMP_CHUNK) * 2 + upper];
    if (use->epoch != (uint16_t)smp->epoch[upper]) {
        *use = (UcSmpUse){ .epoch = smp->epoch[upper] };
    }
    return use;
}

/* The TLBs are empty, and what follows is the same as in a new engine. */
static void smp_forget(UcSmp *smp)
{
    uint64_t i;

    for (i = 0; i < DIV_ROUND_UP(smp->pages, UC_SMP_CHUNK); i++) {
        g_free(smp->uses[i]);
        smp->uses[i] = NULL;
    }
    smp->epoch[0] = smp->epoch[1] = 0;
    smp->ran = false;
    smp->untracked = false;
}

static inline void smp_restrict(CPUTLBEntry *entry, hwaddr paddr, bool reads)
{
    if (entry->paddr == paddr) {
        entry->addr_write = -1;
        tlb_entry_changed(entry);
        if (!reads) {
            tlb_entry_clear(entry);
        }
    }
}

/* The CPU of @uc, which does not run, may no longer write @page. It may still read it if @reads. */
static void smp_revoke(struct uc_struct *uc, uint64_t page, bool reads)
{
    CPUArchState *env = uc->cpu->env_ptr;
    int upper, i;

    if (uc->smp->untracked) {
        tlb_flush_modes(uc->cpu, ALL_MMUIDX_BITS);
        uc->smp->untracked = false;
        return;
    }
    for (upper = 0; upper < 2; upper++) {
        UcSmpUse *const agreed = smp_use(uc->smp, page, upper, false), *use = smp_use(uc->smp, page, upper, has_second_level(env));
        uint16_t modes = upper ? env_tlb(env)->c.upper : env_tlb(env)->c.lower;

        if (agreed->entries > ARRAY_SIZE(use->index) || (agreed->anywhere && !reads)) {
            (upper ? tlb_flush_modes : tlb_flush_lower_by_mmuidx)(uc->cpu, ALL_MMUIDX_BITS);
            continue;
        }
        for (; modes != 0 && use->entries > ARRAY_SIZE(use->index); modes &= modes - 1) {
            tlb_forget_first_level(env, ctz32(modes), upper);
        }
        for (; modes != 0 && use->entries != 0; modes &= modes - 1) {
            for (i = 0; i < use->entries; i++) {
                smp_restrict(&env_tlb(env)->f[ctz32(modes)].table[use->index[i]], page << 12, reads);
            }
            for (i = 0; i < CPU_VTLB_SIZE; i++) {
                smp_restrict(&env_tlb(env)->d[ctz32(modes)].vtable[i], page << 12, reads);
            }
        }
        if (!reads || use->entries > ARRAY_SIZE(use->index)) {
            use->entries = 0;
        }
    }
}

static inline bool smp_holds(const UcSmp *smp, uint64_t page, bool write)
{
    return page < smp->pages && (write ? smp->holders[page] == smp->bit : smp->holders[page] & smp->bit);
}

/* The memory that @page is part of, or NULL. */
static MemoryRegion *smp_memory(struct uc_struct *uc, uint64_t page)
{
    MemoryRegion *mr = page < uc->smp->pages ? uc->memory_mapping(uc, page << 12) : NULL;

    return mr && memory_region_is_ram(mr) ? mr : NULL;
}

/* This CPU runs alone, and takes @page of @mr. What two CPUs read, all may read. */
static void smp_take(UcSmp *smp, MemoryRegion *mr, uint64_t page, bool write)
{
    const ram_addr_t ram = memory_region_get_ram_addr(mr) + (page << 12) - mr->addr;
    const uint64_t first = QEMU_ALIGN_DOWN(page, UC_SMP_FRESH);
    uint64_t i;

    smp->run.taken++;
    uc_before_write(mr->uc, &smp->holders[first], UC_SMP_FRESH);
    if (smp->holders[page] == 0) {
        for (i = MAX(first, mr->addr >> 12); i < MIN(first + UC_SMP_FRESH, mr->end >> 12); i++) {
            smp->holders[i] = smp->holders[i] ?: smp->bit;
        }
        return;
    }
    for (i = 0; i < smp->count; i++) {
        if ((smp->holders[page] & ~smp->bit) >> i & 1) {
            smp_revoke(smp->all[i], page, !write);
            second_watch(smp->all[i]->cpu->env_ptr, ram, write ? PAGE_READ | PAGE_WRITE : PAGE_WRITE);
            if (write) {
                tb_invalidate_phys_range(smp->all[i], ram, ram + 4096);
            }
        }
    }
    smp->holders[page] = write ? smp->bit : UINT8_MAX;
}

void uc_smp_alone(CPUState *cpu, uintptr_t retaddr)
{
    struct uc_struct *uc = cpu->uc;

    if (uc->smp->parallel) {
        /* The rest of the block has been counted, as it is for an exception. */
        uc->smp->run.blocked = true;
        uc->stop_request = true;
        cpu->exception_index = EXCP_INTERRUPT;
        cpu_loop_exit_restore(cpu, retaddr);
    }
}

bool uc_smp_walk(CPUState *cpu, uint64_t address, hwaddr paddr)
{
    UcSmp *smp = cpu->uc->smp;
    const uint64_t page = paddr >> 12;

    if (unlikely(!smp_holds(smp, page, false))) {
        MemoryRegion *mr = smp_memory(cpu->uc, page);

        if (smp->parallel) { /* also if a device is there */
            smp->denied = true;
            return false;
        }
        if (mr == NULL) {
            return true;
        }
        smp_take(smp, mr, page, false);
    }
    if (!smp->untracked) {
        smp_use(smp, page, upper_half(address), false)->anywhere = true;
    }
    return true;
}

bool uc_smp_fill(CPUState *cpu, uint64_t address, hwaddr paddr, MMUAccessType access, int *prot)
{
    UcSmp *smp = cpu->uc->smp;
    const uint64_t page = paddr >> 12;
    const uint16_t index = tlb_index(cpu->env_ptr, 0, address);
    UcSmpUse *use;
    int i;

    if (!smp_holds(smp, page, access == MMU_DATA_STORE)) {
        MemoryRegion *mr = smp_memory(cpu->uc, page);

        if (mr == NULL) {
            return true; /* each access to a device asks */
        }
        if (smp->parallel) {
            return false;
        }
        smp_take(smp, mr, page, access == MMU_DATA_STORE);
        uc_icount_cost(cpu->uc_icount, access == MMU_INST_FETCH ? 0 : UC_COST_TAKE);
    }
    if (!smp_holds(smp, page, true)) {
        *prot &= ~PAGE_WRITE;
    }
    if (smp->untracked) {
        return true;
    }
    use = smp_use(smp, page, upper_half(address), access != MMU_INST_FETCH && has_second_level((CPUArchState *)cpu->env_ptr));
    if (access == MMU_INST_FETCH) {
        use->anywhere = true;
        return true;
    }
    for (i = 0; i < ARRAY_SIZE(use->index); i++) {
        if (i == use->entries) {
            use->index[use->entries++] = index;
        }
        if (use->index[i] == index) {
            return true;
        }
    }
    use->entries = i + 1;
    return true;
}

static void smp_swap_bytes(void *a, void *b, size_t from, size_t to)
{
    char kept[sizeof(CPUArchState)];

    memcpy(kept, a + from, to - from);
    memcpy(a + from, b + from, to - from);
    memcpy(b + from, kept, to - from);
}

/* The library has these functions once. All but the last serve both architectures. */
#ifdef TARGET_AARCH64
UNICORN_EXPORT
uc_err uc_smp_join(uc_engine *const *engines, uint32_t count, uint8_t *holders, uint64_t pages)
{
    uint32_t i;

    if (count > UC_SMP_MAX) {
        return UC_ERR_ARG;
    }
    for (i = 0; i < count; i++) {
        /* Threads write to them, so two must not share a line of the host's cache. */
        UcSmp *smp = qemu_memalign(128, ROUND_UP(sizeof(*smp), 128));

        *smp = (UcSmp){ .count = count, .bit = 1 << i, .holders = holders, .pages = pages };
        memcpy(smp->all, engines, count * sizeof(*engines));
        smp->uses = g_new0(UcSmpUse *, DIV_ROUND_UP(pages, UC_SMP_CHUNK));
        engines[i]->smp = smp;
        engines[i]->tcg_flush_tlb(engines[i]);
    }
    return UC_ERR_OK;
}

UNICORN_EXPORT
void uc_smp_leave(uc_engine *uc)
{
    smp_forget(uc->smp);
    g_free(uc->smp->uses);
    qemu_vfree(uc->smp);
    uc->smp = NULL;
}

UNICORN_EXPORT
void uc_smp_begin(uc_engine *uc, bool parallel)
{
    uc->smp->parallel = parallel;
    uc->smp->ran = true;
    uc->smp->run = (uc_smp_run){ 0 };
}

UNICORN_EXPORT
void uc_smp_untrack(uc_engine *uc)
{
    uc->smp->untracked = true;
}

UNICORN_EXPORT
uc_smp_run uc_smp_end(uc_engine *uc)
{
    uc->smp->parallel = false;
    return uc->smp->run;
}

UNICORN_EXPORT
void uc_smp_swap(uc_engine *one, uc_engine *other)
{
    CPUARMState *a = one->cpu->env_ptr, *b = other->cpu->env_ptr;
    const bool same_kernel = extract64(a->cp15.ttbr1_el[1] ^ b->cp15.ttbr1_el[1], 0, 48) == 0 &&
                             a->cp15.tcr_el[1].raw_tcr == b->cp15.tcr_el[1].raw_tcr &&
                             a->cp15.mair_el[1] == b->cp15.mair_el[1] &&
                             a->cp15.sctlr_el[1] == b->cp15.sctlr_el[1];
    int i;

    smp_swap_bytes(a, b, 0, offsetof(CPUARMState, vfp.zregs));
    for (i = 0; i < ARRAY_SIZE(a->vfp.zregs); i++) {
        smp_swap_bytes(&a->vfp.zregs[i], &b->vfp.zregs[i], 0, 16); /* no model has SVE */
    }
    smp_swap_bytes(a, b, offsetof(CPUARMState, vfp.pregs), offsetof(CPUARMState, end_reset_fields));
    (same_kernel ? tlb_flush_lower_by_mmuidx : tlb_flush_modes)(one->cpu, ALL_MMUIDX_BITS);
    (same_kernel ? tlb_flush_lower_by_mmuidx : tlb_flush_modes)(other->cpu, ALL_MMUIDX_BITS);
}
#endif
