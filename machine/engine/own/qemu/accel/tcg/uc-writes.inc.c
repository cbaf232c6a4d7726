/* The TLB's part in exec/uc-writes.h. Part of cputlb.c. */

/*
 * A store to @addr is about to use its entry of the TLB. Unless the page has code, the entry loses TLB_NOTDIRTY here, so all that
 * follows is the same as for a page that was written before.
 */
static inline void tlb_before_store(CPUArchState *env, int mmu_idx, target_ulong addr)
{
    struct uc_struct *uc = env->uc;
    CPUTLBEntry *entry = tlb_entry(env, mmu_idx, addr);

    if (entry->addr_write != (target_ulong)-1 && (entry->addr_write & TLB_NOTDIRTY)) {
        const ram_addr_t ram = env_tlb(env)->d[mmu_idx].iotlb[tlb_index(env, mmu_idx, addr)].addr + (addr & TARGET_PAGE_MASK);

        uc_before_write(uc, (void *)((uintptr_t)addr + entry->addend), 1);
        if (tlb_is_plain(uc) && !uc_page_is_noticed(uc, ram)) {
            entry->addr_write &= ~TLB_NOTDIRTY;
            tlb_entry_changed(entry);
            if (has_second_level(env)) {
                second_note_copy(env, mmu_idx, entry, ram);
            }
        }
    }
}

/* What uc_await_writes() does. */
static void tlb_await_writes(struct uc_struct *uc, void *start, const uint32_t *pages, size_t count)
{
    const ram_addr_t ram = qemu_ram_addr_from_host(uc, start);

    if (ram == RAM_ADDR_INVALID || count == 0) {
        return;
    }
    for (size_t i = 0; i < count; i++) {
        second_watch(uc->cpu->env_ptr, ram + ((ram_addr_t)pages[i] << UC_TRACKED_PAGE_BITS), PAGE_WRITE);
    }
    tlb_reset_dirty(uc->cpu, (uintptr_t)start + ((ram_addr_t)pages[0] << UC_TRACKED_PAGE_BITS),
                    (ram_addr_t)(pages[count - 1] + 1 - pages[0]) << UC_TRACKED_PAGE_BITS);
}
