/*
 * The buffer for code has two views: the translator writes through the lower one, and the host runs the upper one. So no address is
 * both writable and executable, and the descriptions of blocks, which lie in the buffer, stay writable.
 *
 * C code keeps addresses of the written view. tcg_running() converts those that the host jumps to, and tcg_written() return addresses.
 */

#ifndef MADV_COLLAPSE
#define MADV_COLLAPSE 25 /* Linux 6.1 */
#endif

enum { UC_HUGE_PAGE = 2 << 20 };

/* Returns the written view, or NULL. The running one begins @size bytes above, which is a multiple of UC_HUGE_PAGE. */
static uint8_t *uc_views_map(size_t size)
{
    const size_t reserved = 2 * size + UC_HUGE_PAGE;
    uint8_t *const start = mmap(NULL, reserved, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    uint8_t *const written = QEMU_ALIGN_PTR_UP(start, UC_HUGE_PAGE), *const running = written + size;

    if (start == MAP_FAILED) {
        return NULL;
    }
    /* In this order nothing becomes executable, which a policy may forbid. A file would count against RLIMIT_FSIZE. */
    if (mmap(running, size, PROT_READ | PROT_EXEC, MAP_FIXED | MAP_SHARED | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0) == MAP_FAILED ||
        mremap(running, 0, size, MREMAP_MAYMOVE | MREMAP_FIXED, written) == MAP_FAILED ||
        mprotect(written, size, PROT_READ | PROT_WRITE) != 0) {
        munmap(start, reserved);
        return NULL;
    }
    munmap(start, written - start);
    munmap(running + size, start + reserved - (running + size));
    return written;
}

/* Whether the host runs what was written through the other view. An emulator of user mode, such as QEMU's, does not. */
static bool uc_views_work(void)
{
    uint8_t *const written = uc_views_map(UC_HUGE_PAGE);
    bool works = written != NULL;

    for (uint32_t value = 1; works && value <= 2; value++) {
        const uintptr_t running = (uintptr_t)written + UC_HUGE_PAGE;
#ifdef __aarch64__
        const uint32_t returns_value[] = { 0x52800000 | value << 5, 0xd65f03c0 };
#else
        const uint8_t returns_value[] = { 0xb8, value, 0, 0, 0, 0xc3 };
#endif

        memcpy(written, returns_value, sizeof(returns_value));
        flush_icache_range(running, running + sizeof(returns_value));
        works = ((uint32_t (*)(void))running)() == value;
    }
    if (written) {
        munmap(written, 2 * UC_HUGE_PAGE);
    }
    return works;
}

static void *alloc_code_gen_buffer(struct uc_struct *uc)
{
    TCGContext *s = uc->tcg_ctx;
    const size_t size = ROUND_UP(s->code_gen_buffer_size, UC_HUGE_PAGE);
    uint8_t *written;

    if (!uc_views_work()) {
        written = mmap(NULL, s->code_gen_buffer_size, PROT_READ | PROT_WRITE | PROT_EXEC, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
        return written == MAP_FAILED ? NULL : written;
    }
    written = uc_views_map(size);
    if (written) {
        s->view_distance = size;
        s->small_pages = written;
        s->small_pages_end = written + size;
    }
    return written;
}

void free_code_gen_buffer(struct uc_struct *uc)
{
    TCGContext *s = uc->tcg_ctx;

    if (s->initial_buffer) {
        munmap(s->initial_buffer, s->view_distance ? 2 * s->view_distance : s->initial_buffer_size);
    }
}

/* Linux gives shared memory no huge pages by itself, and collapses only a range that has a page. If it refuses, code is slower. */
static void uc_views_collapse(TCGContext *s, uint8_t *written)
{
    (void)*(volatile uint8_t *)written;
    madvise(written + s->view_distance, UC_HUGE_PAGE, MADV_COLLAPSE);
    madvise(written, UC_HUGE_PAGE, MADV_COLLAPSE);
}

/* Gives huge pages to what is in use at both ends of the buffer. */
static void uc_views_grow(TCGContext *s)
{
    while (s->small_pages < s->small_pages_end && s->small_pages <= (uint8_t *)s->code_gen_ptr) {
        uc_views_collapse(s, s->small_pages);
        s->small_pages += UC_HUGE_PAGE;
    }
    while (s->small_pages < s->small_pages_end && s->small_pages_end > (uint8_t *)s->tb_data_ptr) {
        s->small_pages_end -= UC_HUGE_PAGE;
        uc_views_collapse(s, s->small_pages_end);
    }
}
