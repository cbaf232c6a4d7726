/*
 * How a direct block finds one in another page: CodePages has the page's place in RAM, and Direct.targets the block there.
 * As with the jump cache, a hit means that the TLB of fetches has the page. So no host reads a page table that another does not.
 */

static Target *targets_for(Direct *direct, uint64_t key)
{
    return direct->targets[(uint32_t)key * TB_JMP_HASH >> (32 - TARGET_SET_BITS)];
}

/* HF_SSE_TRAPS_MASK does not fit, and takes the place of a flag that x86_may_be_direct() excludes. */
static uint64_t key_of_flags(uint64_t flags)
{
    return (flags & HF_SSE_TRAPS_MASK ? flags | HF_SMAP_MASK : flags) << KEY_FLAGS_SHIFT;
}

static uint64_t key_of(const TranslationBlock *tb)
{
    return key_of_flags(tb->flags) | tb->page_addr[0] | (tb->pc & ~TARGET_PAGE_MASK);
}

/* Whether an instruction here may reach into the next page. Only the main loop reads page tables for it: see lookup_tb_ptr_miss(). */
static bool may_cross(target_ulong pc)
{
    return ((pc ^ (pc + 14)) & TARGET_PAGE_MASK) != 0;
}

static Context context_of(uint32_t flags)
{
    return (flags & HF_CPL_MASK) == 3 ? IN_USER : flags & HF_SS32_MASK ? IN_SYSTEM_CALL : IN_INTERRUPT;
}

static CodePages *pages_in(CPUX86State *env, Context context)
{
    return context == IN_USER ? &x86_copies(env)->code_pages : &env->direct->kernel_pages[context];
}

static CodePages *pages_for(CPUX86State *env, uint32_t flags)
{
    return pages_in(env, context_of(flags));
}

void direct_forget_page(CPUX86State *env, target_ulong page)
{
    for (Context context = 0; env->direct && context < CONTEXTS; context++) {
        code_pages_clear(pages_in(env, context), (page >> TARGET_PAGE_BITS) % CODE_PAGES);
    }
}

void direct_forget_half(CPUX86State *env, bool upper)
{
    for (Context context = 0; env->direct && context < CONTEXTS; context++) {
        code_pages_clear_half(pages_in(env, context), upper);
    }
}

void direct_leave_space(CPUX86State *env)
{
    for (Context context = 0; env->direct && context < CONTEXTS; context++) {
        code_pages_clear_half(pages_in(env, context), context == IN_USER);
    }
}

static void forget_target(CPUX86State *env, const TranslationBlock *tb)
{
    for (int way = 0; tb->entries[true] && way < 2; way++) {
        Target *target = &targets_for(env->direct, key_of(tb))[way];

        if (target->code == tcg_running(env->uc->tcg_ctx, tb->entries[true])) {
            *target = (Target){ 0 };
        }
    }
}

void direct_forget_blocks(CPUX86State *env)
{
    if (env->direct && env->direct->has_targets) {
        memset(env->direct->targets, 0, sizeof(env->direct->targets));
        env->direct->has_targets = false;
    }
    if (env->direct) {
        env->direct->excess = env->direct->arena_count = 0;
        env->direct->hot = env->direct->cold = (Arena){ 0 };
        env->direct->sampler.steps = 0;
    }
}

static void add_page(CodePages *pages, target_ulong pc, uint64_t key)
{
    const size_t index = (pc >> TARGET_PAGE_BITS) % CODE_PAGES;

    pages->entries[index] = (struct CodePage){ pc & TARGET_PAGE_MASK, key & TARGET_PAGE_MASK };
    pages->used[upper_half(pc)][index / 64] |= UINT64_C(1) << index % 64;
}

/* A field of the entry that emit_page_place() has found. */
#define CODE_PAGE(b, context, field) \
    at(A, ((context) == IN_USER ? 0 : (intptr_t)pages_in((b)->env, context)->entries) + offsetof(struct CodePage, field))

/* Finds the entry for the address in T, with A. */
static void emit_page_place(Block *b, Context context)
{
    emit_place(b, A, T, CODE_PAGES, sizeof(struct CodePage));
    if (context == IN_USER) {
        emit(b, X_ADD | WIDE, A, FRAME(code_pages));
    }
}

/* Of that entry. */
static void compare_place_in_ram(Block *b, Context context, tb_page_addr_t ram)
{
    Operand bits_8_to_39 = CODE_PAGE(b, context, key);

    bits_8_to_39.displacement++;
    emit_with(b, X_GROUP_1, DO_CMP, bits_8_to_39, ram >> 8, 4);
}

/* Goes on if the page in T has this place in @ram. */
static void emit_page_check(Block *b, tb_page_addr_t ram, const uint8_t *otherwise)
{
    const Context context = context_of(b->tb->flags);

    emit_page_place(b, context);
    emit(b, X_CMP | WIDE, T, CODE_PAGE(b, context, page));
    go(b, X_JCC | IF_NE, otherwise);
    compare_place_in_ram(b, context, ram);
    go(b, X_JCC | IF_NE, otherwise);
}

/* A chained jump to another page follows emit_page_check(), which gets its place in RAM here. */
static void chain(TranslationBlock *from, int way, TranslationBlock *to)
{
    const int distance = 4 + 6 + 1; /* the place, a conditional jump, and the opcode of the chained one */

    stl_le_p((uint8_t *)from->tc.ptr + (intptr_t)from->jmp_target_arg[way] - distance, to->page_addr[0] >> 8);
    direct_add_jump(from, way, to);
}

/*
 * As helper_lookup_tb_ptr(), with the same effects on the guest. NULL: the main loop must find the block.
 * @jump is 0, or a block plus the number of its jump that is not chained yet.
 */
static void *find_target(CPUX86State *env, uintptr_t jump)
{
    CodePages *pages = pages_for(env, env->hflags);
    const target_ulong pc = env->eip;
    TranslationBlock *tb;
    Target *set;

    x86_check_branch(env);
    if (may_cross(pc)) {
        const CPUJumpEntry *entry = tb_jmp_cache_find(env_cpu(env), pc, 0, pages->flags);

        tb = entry ? tb_jmp_cache_block(entry) : NULL;
    } else {
        const uint64_t key = key_of_flags(pages->flags) | get_page_addr_code(env, pc);

        if (key == -1) {
            return NULL; /* it is no RAM, and a second look could be a second walk */
        }
        set = targets_for(env->direct, key);
        if (!jump && (set[0].key == key || set[1].key == key)) {
            add_page(pages, pc, key);
            return set[set[0].key != key].code;
        }
        tb = tb_htable_lookup(env_cpu(env), pc, 0, pages->flags, curr_cflags() | (uint32_t)env_cpu(env)->cluster_index << CF_CLUSTER_SHIFT);
    }
    if (tb == NULL || !tb_is_known(env->uc, tb)) {
        return NULL;
    }
    add_page(pages, pc, key_of(tb));
    if (tb->page_addr[1] != -1) { /* see guard_second_page() */
        add_page(pages, pc + TARGET_PAGE_SIZE, key_of_flags(tb->flags) | tb->page_addr[1]);
    }
    set = targets_for(env->direct, key_of(tb));
    if (set[0].key != key_of(tb)) {
        set[1] = set[0];
    }
    set[0] = (Target){ key_of(tb), tcg_running(env->uc->tcg_ctx, tb->entries[true]) };
    env->direct->has_targets = true;
    if (jump) {
        chain((TranslationBlock *)(jump & ~TB_EXIT_MASK), jump & TB_EXIT_MASK, tb);
    }
    return tb->entries[true];
}

/* Jumps to the block at the address in T. */
static void emit_find(Block *b, Context context)
{
    const Target *target = b->env->direct->targets[0];

    emit_page_place(b, context);
    emit(b, X_SUB | WIDE, T, CODE_PAGE(b, context, page));
    compute(b, DO_CMP, WIDE, in(T), TARGET_PAGE_SIZE);
    go(b, X_JCC | IF_AE, b->stubs->no_page[context]);
    emit(b, X_ADD | WIDE, T, CODE_PAGE(b, context, key));
    load(b, A, CODE_PAGE(b, context, page));
    store(b, FRAME(page), A);
    emit_with(b, X_IMUL_BY, A, in(T), TB_JMP_HASH, 4);
    emit_with(b, X_SHIFT, DO_SHR, in(A), 32 - TARGET_SET_BITS, 1);
    emit_with(b, X_SHIFT, DO_SHL, in(A), ctz32(2 * sizeof(Target)), 1);
    emit(b, X_CMP | WIDE, T, FIELD_BY(A, target->key));
    go(b, X_JCC | IF_NE, b->stubs->no_target);
    emit(b, X_GROUP_5, DO_JMP, FIELD_BY(A, target->code));
}

/* A call will return to @ram. A server has too much code for the host's caches, so emit_find() would wait for memory then. */
static void prefetch_return(Block *b, tb_page_addr_t ram)
{
    emit(b, X_PREFETCH, DO_PREFETCH_T0, FIELD(*targets_for(b->env->direct, ram)));
}
