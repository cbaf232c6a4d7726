/*
 * Unicorn, x86: the accessed and dirty bits of page tables behave as if there were no TLB. cputlb.c includes this file.
 *
 * A walk sets the bits, and when a walk happens depends on what the TLB has. Guests clear the bits without an invalidation.
 * So stores to page tables take the slow path, and one that clears a bit drops what the TLBs have from that entry.
 *
 * - All entries that a translation in a TLB was read from have their accessed bit, and are in tables that are live.
 * - A table is live from a walk through it until its half of the address space is flushed. That is the same on all hosts, and
 *   after a restore: only live tables cause flushes. A table that a kept space was filled from is live until that space is empty.
 * - A live table is watched: each entry of the TLB that can write to it has TLB_PAGE_TABLE. Other pages may still be watched,
 *   which changes nothing but the speed.
 */
#include <wchar.h>

enum {
    TABLE_CHUNK_PAGES = 512,
    /* After so many stores without a walk, a page is taken for data: one that is not live, and one that is. */
    TABLE_STORES_IDLE = 64,
    TABLE_STORES_LIVE = 2048,
    /* The entries of the root for the upper half */
    TABLE_UPPER_SLOTS = 256,
    SEVERAL_SPACES = X86_SPACES,
};

static void spaces_flushed(CPUArchState *env);
static void space_forget(CPUArchState *env, unsigned number);
static void space_forget_page(CPUArchState *env, unsigned number, target_ulong page);

typedef struct TablePage {
    uint64_t walked; /* the clock at the last walk */
    uint32_t place; /* the number of the 2 MiB in which a walk used it; an address has 48 bits */
    bool several : 1; /* it maps more than small pages in one place */
    bool upper : 1;
    bool has_space : 1;
    uint8_t space; /* whose lower half was filled from it, or SEVERAL_SPACES */
    uint16_t stores;
} TablePage;

typedef struct TableChunk {
    uint64_t watched[TABLE_CHUNK_PAGES / 64];
    TablePage pages[TABLE_CHUNK_PAGES];
} TableChunk;

/* A range of RAM in which tables were found */
typedef struct TableMemory {
    hwaddr start, size;
    ram_addr_t ram;
    uint8_t *host;
} TableMemory;

struct X86PageTables {
    /* The clock counts flushes. @flushed is its value after the last one of each half. */
    uint64_t clock, flushed[2];
    TableChunk **chunks;
    size_t chunk_count;
    TableMemory memory[2];
    /* The entries of the root that global translations were read from: those outlast the root. */
    uint64_t slots_used[TABLE_UPPER_SLOTS / 64], slots[TABLE_UPPER_SLOTS];
    /* The host's page that each entry of the TLB may write to unwatched. These are much faster to search than the entries. */
    wchar_t *tags[NB_MMU_MODES], shared_tags[NB_MMU_MODES][CPU_TLB_SIZE];
};

static inline wchar_t table_tag(uintptr_t host)
{
    return (wchar_t)(host >> TARGET_PAGE_BITS) | 1 << 30; /* it is never 0 */
}

static inline uintptr_t entry_host_page(const CPUTLBEntry *entry)
{
    return (entry->addr_write & TARGET_PAGE_MASK) + entry->addend;
}

static inline void tables_tag_entry(CPUArchState *env, int mmu_idx, size_t index)
{
    env->page_tables->tags[mmu_idx][index] = table_tag(entry_host_page(&env_tlb(env)->f[mmu_idx].table[index]));
}

static void tables_init(CPUArchState *env)
{
    env->page_tables = g_new0(struct X86PageTables, 1);
    for (int mmu_idx = 0; mmu_idx < NB_MMU_MODES; mmu_idx++) {
        env->page_tables->tags[mmu_idx] = env->page_tables->shared_tags[mmu_idx];
    }
}

static void tables_flushed(CPUArchState *env, bool all)
{
    struct X86PageTables *tables = env->page_tables;

    tables->flushed[0] = ++tables->clock;
    spaces_flushed(env);
    if (all) {
        tables->flushed[1] = tables->clock;
        memset(tables->slots_used, 0, sizeof(tables->slots_used));
        memset(tables->memory, 0, sizeof(tables->memory)); /* a change of the memory map flushes */
    }
}

void x86_tables_free(CPUArchState *env)
{
    size_t i;

    for (i = 0; i < env->page_tables->chunk_count; i++) {
        g_free(env->page_tables->chunks[i]);
    }
    g_free(env->page_tables->chunks);
    g_free(env->page_tables);
    env->page_tables = NULL;
}

/* The page at @ram, if it is watched. */
static inline TablePage *table_watched(const struct X86PageTables *tables, ram_addr_t ram)
{
    const size_t number = (ram >> TARGET_PAGE_BITS) / TABLE_CHUNK_PAGES, page = (ram >> TARGET_PAGE_BITS) % TABLE_CHUNK_PAGES;
    TableChunk *chunk = number < tables->chunk_count ? tables->chunks[number] : NULL;

    return chunk && chunk->watched[page / 64] >> page % 64 & 1 ? &chunk->pages[page] : NULL;
}

static void table_toggle_watched(struct X86PageTables *tables, ram_addr_t ram)
{
    const size_t number = (ram >> TARGET_PAGE_BITS) / TABLE_CHUNK_PAGES, page = (ram >> TARGET_PAGE_BITS) % TABLE_CHUNK_PAGES;

    if (number >= tables->chunk_count) {
        tables->chunks = g_renew(TableChunk *, tables->chunks, number + 1);
        memset(tables->chunks + tables->chunk_count, 0, (number + 1 - tables->chunk_count) * sizeof(TableChunk *));
        tables->chunk_count = number + 1;
    }
    if (tables->chunks[number] == NULL) {
        tables->chunks[number] = g_new0(TableChunk, 1);
    }
    tables->chunks[number]->watched[page / 64] ^= UINT64_C(1) << page % 64;
}

/* Whether a space may have translations from @table. */
static inline bool table_is_kept(CPUArchState *env, const TablePage *table)
{
    const struct X86Spaces *spaces = env->spaces;

    if (!table->has_space || table->walked < spaces->flushed) {
        return false;
    }
    return table->space == SEVERAL_SPACES || (spaces->roots[table->space] != X86_NO_ROOT && table->walked >= spaces->all[table->space].since);
}

static inline bool table_is_live(CPUArchState *env, const TablePage *table)
{
    return table->walked >= env->page_tables->flushed[table->upper] || table_is_kept(env, table);
}

/* Returns whether @entry, which is not watched yet, writes to another page than @host. */
static bool entry_watch(CPUTLBEntry *entry, uintptr_t host)
{
    if (entry->addr_write & (TLB_INVALID_MASK | TLB_MMIO)) {
        return false;
    }
    if (entry_host_page(entry) != host) {
        return true;
    }
    entry->addr_write |= TLB_PAGE_TABLE;
    tlb_entry_changed(entry);
    return false;
}

static QEMU_NOINLINE TablePage *table_watch(CPUArchState *env, ram_addr_t ram, uintptr_t host)
{
    struct X86PageTables *tables = env->page_tables;
    int mmu_idx, i;

    for (mmu_idx = 0; mmu_idx < NB_MMU_MODES; mmu_idx++) {
        wchar_t *const tags = tables->tags[mmu_idx], *tag;

        if ((env_tlb(env)->c.dirty >> mmu_idx & 1) == 0) {
            continue;
        }
        for (tag = tags; (tag = wmemchr(tag, table_tag(host), tags + CPU_TLB_SIZE - tag)); tag++) {
            if (!entry_watch(&env_tlb(env)->f[mmu_idx].table[tag - tags], host)) {
                *tag = 0;
            }
        }
        for (i = 0; i < CPU_VTLB_SIZE; i++) {
            entry_watch(&env_tlb(env)->d[mmu_idx].vtable[i], host);
        }
    }
    second_watch(env, ram, PAGE_WRITE);
    table_toggle_watched(tables, ram);
    return table_watched(tables, ram);
}

/* The writable RAM that has @address. NULL: there is none, and no bit is set or cleared there. */
static const TableMemory *table_memory(CPUArchState *env, hwaddr address)
{
    TableMemory *memory = env->page_tables->memory;
    hwaddr offset, length = INT64_MAX;
    MemoryRegion *mr;

    if (likely(address - memory[0].start < memory[0].size)) {
        return &memory[0];
    }
    if (address - memory[1].start < memory[1].size) {
        return &memory[1];
    }
    mr = address_space_translate(env_cpu(env)->as, address, &offset, &length, true, cpu_get_mem_attrs(env));
    if (!memory_access_is_direct(mr, true)) {
        return NULL;
    }
    memory[1] = memory[0];
    memory[0] = (TableMemory){ address - offset, offset + length, memory_region_get_ram_addr(mr), memory_region_get_ram_ptr(mr) };
    return &memory[0];
}

/* The table at @entry becomes live for @address. Returns where the host has the entry, or NULL as table_memory() does. */
static inline const uint8_t *table_use(CPUArchState *env, hwaddr entry, vaddr address, X86TableLevel level)
{
    struct X86PageTables *tables = env->page_tables;
    const TableMemory *memory = likely(entry - tables->memory->start < tables->memory->size) ? tables->memory : table_memory(env, entry);
    TablePage *table;
    hwaddr page;

    if (memory == NULL) {
        return NULL;
    }
    page = (entry & TARGET_PAGE_MASK) - memory->start;
    table = table_watched(tables, memory->ram + page);
    if (unlikely(table == NULL)) {
        table = table_watch(env, memory->ram + page, (uintptr_t)memory->host + page);
    }
    table->has_space = table_is_kept(env, table);
    if (!table_is_live(env, table)) {
        *table = (TablePage){ .place = address >> 21 };
    }
    if (x86_has_spaces(env) && !upper_half(address)) {
        table->space = table->has_space && table->space != env->spaces->present ? SEVERAL_SPACES : env->spaces->present;
        table->has_space = true;
    }
    table->walked = tables->clock;
    table->several |= level != X86_TABLE_LAST || table->place != (uint32_t)(address >> 21);
    table->upper |= level != X86_TABLE_ROOT && upper_half(address); /* for the root, see tables_new_root() */
    table->stores = 0;
    return memory->host + (entry - memory->start);
}

uint64_t x86_table_read(CPUArchState *env, hwaddr entry, vaddr address, X86TableLevel level)
{
    if (unlikely(env->uc->smp) && (env->uc->smp->denied || !uc_smp_walk(env_cpu(env), address, entry))) {
        return 0; /* not present: the walk ends */
    }
    if (x86_has_spaces(env) && !upper_half(address)) {
        env->spaces->roots[env->spaces->present] = env->cr[3] & PG_ADDRESS_MASK;
    }
    const uint8_t *host = table_use(env, entry, address, level);

    if (unlikely(host == NULL)) {
        env->spaces->is_unwatched = true;
    }
    if (env->cr[4] & CR4_PAE_MASK) {
        return host ? ldq_le_p(host) : x86_ldq_phys(env_cpu(env), entry);
    }
    return host ? (uint32_t)ldl_le_p(host) : x86_ldl_phys(env_cpu(env), entry);
}

void x86_table_mark(CPUArchState *env, hwaddr entry, uint32_t value)
{
    const TableMemory *shared = unlikely(env->uc->smp) ? table_memory(env, entry) : NULL;

    if (shared && !x86_smp_mark(env, entry, shared->ram + (entry - shared->start))) {
        return;
    }
    if (table_memory(env, entry)) {
        x86_stl_phys_notdirty(env_cpu(env), entry, value);
        env->table_marks++;
    }
}

void x86_tables_global(CPUArchState *env, vaddr address, uint64_t root_entry)
{
    const unsigned slot = (address >> 39) % TABLE_UPPER_SLOTS;

    env->page_tables->slots_used[slot / 64] |= UINT64_C(1) << slot % 64;
    env->page_tables->slots[slot] = root_entry;
}

/* Blocks are chained without a look at the TLB, so the next one must come from the main loop. */
void x86_tables_forget(CPUArchState *env)
{
    uc_icount_cost_if_often(env_cpu(env)->uc_icount, UC_COST_TLB_FLUSH);
    tlb_flush_modes(env_cpu(env), ALL_MMUIDX_BITS);
    uc_icount_leave(env_cpu(env)->uc_icount);
}

/* CR3 was written. Global translations stay if the new root has the entries that they were read from, with the accessed bit. */
static void tables_new_root(CPUArchState *env)
{
    const struct X86PageTables *tables = env->page_tables;
    const hwaddr upper = ((env->cr[3] & PG_ADDRESS_MASK) + 8 * TABLE_UPPER_SLOTS) & x86_get_a20_mask(env);
    const uint8_t *root = NULL;
    uint64_t used;
    size_t i;

    for (i = 0; i < ARRAY_SIZE(tables->slots_used); i++) {
        for (used = tables->slots_used[i]; used != 0; used &= used - 1) {
            const unsigned slot = i * 64 + ctz64(used);

            root = root ? root : table_use(env, upper, -1, X86_TABLE_ROOT);
            if (root == NULL || ldq_le_p(root + 8 * slot) != tables->slots[slot]) {
                x86_tables_forget(env);
                return;
            }
        }
    }
}

/* The host wrote to these bytes, for a device. */
void x86_tables_overwritten(CPUArchState *env, ram_addr_t start, ram_addr_t end)
{
    for (start &= TARGET_PAGE_MASK; start < end; start += TARGET_PAGE_SIZE) {
        const TablePage *table = table_watched(env->page_tables, start);

        if (table && table_is_live(env, table)) {
            x86_tables_forget(env);
        }
    }
}

/* Whether an entry, whose lowest bytes these are, may be in a TLB and now lacks a bit that a walk would set. */
static inline bool entry_loses_bits(uint8_t before, uint8_t after)
{
    if (!(after & PG_PRESENT_MASK) || (before & (PG_PRESENT_MASK | PG_ACCESSED_MASK)) == PG_PRESENT_MASK) {
        return false;
    }
    return !(after & PG_ACCESSED_MASK) || (before & ~after & PG_DIRTY_MASK);
}

static void table_forget_page(CPUArchState *env, target_ulong page)
{
    int mmu_idx;

    uc_icount_cost_if_often(env_cpu(env)->uc_icount, UC_COST_TLB_FLUSH_PAGE);
    for (mmu_idx = 0; mmu_idx < NB_MMU_MODES; mmu_idx++) {
        tlb_forget_page(env, mmu_idx, page);
    }
    tlb_code_flush_page(env_cpu(env), page);
    uc_icount_leave(env_cpu(env)->uc_icount); /* as in x86_tables_forget() */
}

/* The page that the entry at @addr of @table maps, unless it maps several. */
static target_ulong table_mapped_page(const TablePage *table, target_ulong addr)
{
    return (target_ulong)(int32_t)table->place << 21 | (addr & ~TARGET_PAGE_MASK) / 8 << TARGET_PAGE_BITS;
}

/* An entry of a kept @table, at @addr, has changed. A walk can only have used one that was present and accessed. */
static void table_changed(CPUArchState *env, const TablePage *table, target_ulong addr, uint64_t before)
{
    if ((before & PG_PRESENT_MASK) && (before & PG_ACCESSED_MASK)) {
        if (table->several || table->space == SEVERAL_SPACES) {
            space_forget(env, table->space);
        } else {
            uc_icount_cost_if_often(env_cpu(env)->uc_icount, UC_COST_KEPT_PAGE);
            space_forget_page(env, table->space, table_mapped_page(table, addr));
        }
    }
}

/* An aligned store through an entry of the TLB with TLB_PAGE_TABLE. It may remove that entry. */
static QEMU_NOINLINE void table_store(CPUArchState *env, int mmu_idx, target_ulong addr, uint64_t after, size_t size)
{
    struct X86PageTables *tables = env->page_tables;
    const size_t index = tlb_index(env, mmu_idx, addr), entry_size = env->cr[4] & CR4_PAE_MASK ? 8 : 4;
    CPUTLBEntry *entry = tlb_entry(env, mmu_idx, addr);
    void *host = (void *)((uintptr_t)addr + entry->addend);
    const ram_addr_t ram = env_tlb(env)->d[mmu_idx].iotlb[index].addr + addr;
    const uint64_t before = ldn_le_p(host, size), *whole = QEMU_ALIGN_PTR_DOWN(host, 8), whole_before = ldq_le_p(whole);
    TablePage *table = table_watched(tables, ram);

    stn_le_p(host, size, after);
    if (table && table_is_live(env, table)) {
        uc_icount_cost_if_often(env_cpu(env)->uc_icount, UC_COST_TABLE_STORE);
    }
    if (table && table_is_kept(env, table)) {
        if (!table->upper && ++table->stores >= TABLE_STORES_LIVE) {
            space_forget(env, table->space);
        } else if (ldq_le_p(whole) != whole_before) {
            table_changed(env, table, addr, whole_before);
        }
        if (!table->upper) {
            return;
        }
    }
    if (table == NULL) {
        entry->addr_write &= ~TLB_PAGE_TABLE;
        tlb_entry_changed(entry);
        tables_tag_entry(env, mmu_idx, index);
    } else if (!table_is_live(env, table)) {
        if (++table->stores >= TABLE_STORES_IDLE) {
            table_toggle_watched(tables, ram);
        }
    } else if (++table->stores >= TABLE_STORES_LIVE) {
        x86_tables_forget(env);
    } else if (addr % entry_size == 0 &&
               (entry_loses_bits(before, after) || (size > entry_size && entry_loses_bits(before >> 32, after >> 32)))) {
        if (table->several || entry_size == 4) { /* a table of such entries maps 4 MiB */
            x86_tables_forget(env);
        } else {
            table_forget_page(env, table_mapped_page(table, addr));
        }
    }
}
