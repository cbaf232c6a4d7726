/* How a region comes to stand in for its first block, and for how long. All of that depends on the host, and no guest can tell. */

/* A region needs less than REGION_ROOM in each arena. The buffer has FREE_ARENAS to spare; others need room that blocks have left. */
enum { ARENA_BYTES = 1 << 20, REGION_ROOM = 160 << 10, FREE_ARENAS = 8 };

static bool can_join_regions(const Block *b)
{
    for (const Insn *insn = b->insns; insn < b->insns + b->count; insn++) {
        if (insn->kind == X87 || insn->kind == MMX || insn->kind == STRING || (insn->kind == VECTOR && insn->form->kind == VECTOR_GATHER)) {
            return false;
        }
    }
    return !b->has_traps && !(tb_cflags(b->tb) & CF_COUNT_MASK) && (b->tb->pc & ~TARGET_PAGE_MASK) + b->tb->size <= TARGET_PAGE_SIZE;
}

/* For a block that is direct as a whole, before it is emitted. */
static void add_origin(Block *b, const uint8_t *code)
{
    const Insn *last = last_of(b);
    Origin *origin;

    if (!can_join_regions(b)) {
        return;
    }
    origin = tcg_tb_data_alloc(b->env->uc->tcg_ctx, sizeof(Origin) + b->count * sizeof(origin->insns[0]) + b->tb->size, 8);
    *origin = (Origin){ .ticks = b->ticks, .target = last->next, .is_indirect = is_indirect(last) };
    for (int i = 0; i < b->count; i++) {
        origin->insns[i].length = b->insns[i].next - b->insns[i].start;
    }
    memcpy(&origin->insns[b->count], code, b->tb->size);
    b->tb->origin = origin;
}

/* All jumps to @tb come to @code from now on. */
static void set_entry(CPUX86State *env, TranslationBlock *tb, uint8_t *code)
{
    forget_target(env, tb);
    direct_unlink(tb);
    tb->entries[true] = code;
    stl_le_p(tb->origin->entered - 4, code - tb->origin->entered);
}

static void install(CPUX86State *env, Region *region)
{
    for (Member *member = region->members; member < region->members + region->count; member++) {
        if (!member->is_listed) {
            member->is_listed = true;
            member->next = member->tb->origin->members;
            member->tb->origin->members = member;
        }
    }
    for (const TranslationBlock *ways = region->ways; ways; ways = ways->orig_tb) {
        tb_unlink_unknown(env->uc, ways);
    }
    set_entry(env, region->members->tb, region->code);
}

void direct_forget_regions(CPUX86State *env, TranslationBlock *tb)
{
    while (tb->origin && tb->origin->members) {
        Member *member = tb->origin->members;
        TranslationBlock *head = member->region->members->tb;

        tb->origin->members = member->next;
        member->is_listed = false;
        if (head->entries[true] == member->region->code) {
            set_entry(env, head, head->tc.ptr);
        }
    }
}

void direct_forget_block(CPUX86State *env, TranslationBlock *tb)
{
    forget_target(env, tb);
    direct_forget_regions(env, tb);
}

static bool is_current(CPUX86State *env, const TranslationBlock *tb)
{
    return tb_is_known(env->uc, tb) && !(tb_cflags(tb) & CF_INVALID);
}

static bool is_usable(CPUX86State *env, const Region *region)
{
    for (int i = 0; i < region->count; i++) {
        if (!is_current(env, region->members[i].tb)) {
            return false;
        }
    }
    return true;
}

static bool has_room(CPUX86State *env, Arena *arena)
{
    TCGContext *s = env->uc->tcg_ctx;
    Direct *direct = env->direct;
    const bool is_free = direct->arena_count < FREE_ARENAS;

    if (arena->end - arena->at >= REGION_ROOM) {
        return true;
    }
    if (s->tb_data_aborted) { /* the next translation would give back what follows */
        tcg_tb_data_set(s, s->tb_data_aborted);
        s->tb_data_aborted = NULL;
    }
    arena->at = is_free || direct->excess < -ARENA_BYTES ? tcg_tb_data_alloc(s, ARENA_BYTES, 64) : NULL;
    arena->end = arena->at ? arena->at + ARENA_BYTES : NULL;
    direct->arena_count += arena->at != NULL;
    direct->excess += arena->at && !is_free ? ARENA_BYTES : 0;
    return arena->at != NULL;
}

static Region *make_region(CPUX86State *env, TranslationBlock *tb, uint64_t page)
{
    Direct *direct = env->direct;
    Insn insns[2 * TRACE_INSNS_MAX];
    Group groups[4 * TRACE_INSNS_MAX];
    Block b = { .env = env, .stubs = &direct->stubs, .tb = tb, .is_user = (tb->flags & HF_CPL_MASK) == 3, .insns = insns, .groups = groups };
    Trace trace = { 0 };
    Region *region;
    uint8_t *code;

    find_trace(&b, &trace, page);
    code = trace.count ? emit_region(&b, &trace, &direct->hot, &direct->cold) : NULL;
    if (code == NULL) {
        return NULL;
    }
    region = (Region *)QEMU_ALIGN_PTR_UP(direct->cold.at, 8);
    g_assert((uint8_t *)&region->members[trace.count] <= direct->cold.end);
    *region = (Region){ code, b.ways, trace.ticks, trace.count, trace.is_loop };
    for (int i = 0; i < trace.count; i++) {
        region->members[i] = (Member){ .region = region, .tb = trace.steps[i].tb };
    }
    direct->cold.at = (uint8_t *)&region->members[trace.count];
    env_cpu(env)->direct_regions++;
    return region;
}

/* The region of @tb may only have been waiting for its blocks to be known again. */
static bool resume_region(CPUX86State *env, TranslationBlock *tb)
{
    if (tb->origin->region == NULL || !is_usable(env, tb->origin->region)) {
        return false;
    }
    install(env, tb->origin->region);
    return true;
}

/* @tb has run in @page. */
static void begin_region(CPUX86State *env, TranslationBlock *tb, uint64_t page)
{
    if (is_current(env, tb) && has_room(env, &env->direct->hot) && has_room(env, &env->direct->cold)) {
        tb->origin->region = make_region(env, tb, page);
        resume_region(env, tb);
    }
}
