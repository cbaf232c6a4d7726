/*
 * Tells the owner of a memory of the first write to each of its pages, before that happens: see uc_track_writes().
 *
 * Invariant: no TLB lets a store pass without help unless its page has the bit. Which pages have it depends on the host.
 */
#ifndef UC_WRITES_H
#define UC_WRITES_H

#include "uc_priv.h"

enum { UC_TRACKED_PAGE_BITS = 12 };

/* The memory that waits for the first write to the page of @host, or NULL. Other engines may set bits meanwhile. */
static inline const uc_tracked *uc_awaits_write(const struct uc_struct *uc, uintptr_t host)
{
    for (uint32_t i = 0; i < uc->tracked_count; i++) {
        const uc_tracked *memory = &uc->tracked[i];
        const uint64_t page = (host - (uintptr_t)memory->start) >> UC_TRACKED_PAGE_BITS;

        if (page < memory->pages) {
            return __atomic_load_n(&memory->written[page / 64], __ATOMIC_RELAXED) >> page % 64 & 1 ? NULL : memory;
        }
    }
    return NULL;
}

/* So many @bytes at @host are about to be written. */
static inline void uc_before_write(const struct uc_struct *uc, const void *host, size_t bytes)
{
    for (uintptr_t at = (uintptr_t)host; at < (uintptr_t)host + bytes; at = (at | ((1 << UC_TRACKED_PAGE_BITS) - 1)) + 1) {
        const uc_tracked *memory = uc_awaits_write(uc, at);

        if (memory) {
            memory->before_write(memory->owner, (at - (uintptr_t)memory->start) >> UC_TRACKED_PAGE_BITS);
        }
    }
}

#endif
