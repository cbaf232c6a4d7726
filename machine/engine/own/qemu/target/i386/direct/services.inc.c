/* What direct blocks leave to C. A stub has stored the pinned registers; T is the first argument, and gets the result. */

typedef uint64_t Service(uint64_t t, CPUX86State *env, Frame *frame, Request request);

enum { MXCSR_OF_HOST = 0x1f80, MXCSR_FLAGS = 0x3f };

static inline uintptr_t return_address(CPUX86State *env, Request request)
{
    return (uintptr_t)env->uc->tcg_ctx->code_gen_buffer + request.place + GETPC_ADJ;
}

static inline void release_mxcsr(CPUX86State *env, const Frame *frame)
{
    if (unlikely(frame->has_mxcsr)) {
        env->mxcsr = __builtin_ia32_stmxcsr();
        if ((env->mxcsr & ~MXCSR_FLAGS) != MXCSR_OF_HOST) {
            __builtin_ia32_ldmxcsr(MXCSR_OF_HOST);
        }
    }
}

/* Afterwards the CPU's state is where portable code and exceptions expect it. */
static inline void publish(CPUX86State *env, const Frame *frame)
{
#pragma GCC unroll 4
    for (int i = 0; i < ARRAY_SIZE(unpinned); i++) {
        env->regs[unpinned[i]] = atomic_read(&frame->regs[i]); /* a host is slow to read 16 bytes that it wrote in halves */
    }
    env->code_page = frame->page;
    env->cc_src = (frame->flags & ALL_FLAGS & ~(frame->overflow & CC_A)) | (frame->overflow & 1) * CC_O;
    env->cc_op = CC_OP_EFLAGS;
    release_mxcsr(env, frame);
}

static inline uint64_t resume(CPUX86State *env, const Frame *frame, uint64_t t)
{
    if (unlikely(frame->has_mxcsr) && __builtin_ia32_stmxcsr() != env->mxcsr) {
        __builtin_ia32_ldmxcsr(env->mxcsr);
    }
    return t;
}

/* Direct blocks lead only to blocks with their own flags, so @block_flags hold until leave(). */
static uint64_t enter(uint64_t block_flags, CPUX86State *env, Frame *frame, Request request)
{
    const uint32_t flags = env->cc_op == CC_OP_EFLAGS ? env->cc_src : cpu_cc_compute_all(env, env->cc_op);
    CodePages *pages = pages_for(env, block_flags);

#pragma GCC unroll 4
    for (int i = 0; i < ARRAY_SIZE(unpinned); i++) {
        frame->regs[i] = atomic_read(&env->regs[unpinned[i]]);
    }
    frame->page = env->code_page;
    frame->overflow = (flags & CC_O) != 0;
    frame->flags = flags;
    frame->has_mxcsr = frame->has_store = false;
    if (unlikely(pages->flags != block_flags)) {
        clear_half(pages, false);
        clear_half(pages, true);
        pages->flags = block_flags;
    }
    return 0;
}

static uint64_t leave(uint64_t t, CPUX86State *env, Frame *frame, Request request)
{
    publish(env, frame);
    return 0;
}

static uint64_t exit_at(uint64_t offset, CPUX86State *env, Frame *frame, Request result)
{
    publish(env, frame);
    env->eip = frame->page + offset;
    return result.word;
}

static uint64_t find(uint64_t pc, CPUX86State *env, Frame *frame, Request request)
{
    void *code;

    publish(env, frame);
    frame->has_mxcsr = false;
    env->branch = frame->branch ? frame->page << 16 | frame->branch : 0;
    env->eip = pc;
    frame->page = pc & TARGET_PAGE_MASK;
    code = find_target(env, request.word);
    return (uintptr_t)(code ? code : env->uc->tcg_ctx->code_gen_epilogue);
}

static inline int bytes_of(Request request)
{
    return TARGET_PAGE_SIZE - request.access.offset_max;
}

/* The instruction uses the buffer in place of memory. The accesses to memory itself are those of portable code, in the same order. */
static uint64_t begin_access(uint64_t address, CPUX86State *env, Frame *frame, Request request)
{
    const uintptr_t ra = return_address(env, request);
    const int bytes = bytes_of(request);
    Direct *direct = env->direct;

    publish(env, frame);
    if (address & request.access.misaligned) {
        raise_exception_ra(env, EXCP0D_GPF, ra);
    }
    for (int done = 0; (request.access.use & READS) && done < bytes; done += 8) {
        direct->buffer[done / 8] = x86_load(env, address + done, ctz32(bytes | 8), ra);
    }
    frame->has_store = request.access.use & WRITES;
    direct->store = request;
    direct->store_address = address;
    return resume(env, frame, (uintptr_t)direct->buffer);
}

/* The instruction has run, but @env still has the state before it: that is what a fault leaves. */
static uint64_t finish_store(uint64_t t, CPUX86State *env, Frame *frame, Request request)
{
    const Direct *direct = env->direct;
    const uintptr_t ra = return_address(env, direct->store);
    const int bytes = bytes_of(direct->store);

    release_mxcsr(env, frame);
    frame->has_store = false;
    if (bytes > 8 && !direct->store.access.misaligned) {
        x86_probe(env, direct->store_address, bytes, MMU_DATA_STORE, ra);
    }
    for (int done = 0; done < bytes; done += 8) {
        x86_store(env, direct->store_address + done, ctz32(bytes | 8), ldn_le_p(&direct->buffer[done / 8], MIN(bytes, 8)), ra);
    }
    return resume(env, frame, 0);
}

static uint64_t divide(uint64_t divisor, CPUX86State *env, Frame *frame, Request request)
{
    const int bits = 8 * request.insn.size;
    const bool is_signed = request.insn.reg == DO_IDIV;
    const uint64_t mask = MAKE_64BIT_MASK(0, bits), sign = mask / 2 + 1;
    const bool negative = is_signed && (env->regs[R_EDX] & sign), by_negative = is_signed && (divisor & sign);
    const __int128_t upper = negative ? (__int128_t)sextract64(env->regs[R_EDX], 0, bits) : env->regs[R_EDX] & mask;
    const __uint128_t whole = (__uint128_t)upper << bits | (env->regs[R_EAX] & mask), dividend = negative ? -whole : whole;

    publish(env, frame);
    divisor = (by_negative ? -divisor : divisor) & mask;
    if (divisor == 0 || dividend / divisor > (is_signed ? sign - (negative == by_negative) : mask)) {
        raise_exception_ra(env, EXCP00_DIVZ, return_address(env, request));
    }
    env->regs[R_EAX] = (negative != by_negative ? -(dividend / divisor) : dividend / divisor) & mask;
    env->regs[R_EDX] = (negative ? -(dividend % divisor) : dividend % divisor) & mask;
    return resume(env, frame, 0);
}

static uint64_t string_step(uint64_t t, CPUX86State *env, Frame *frame, Request request)
{
    publish(env, frame);
    x86_string_step(env, request.insn.opcode < 0xaa, ctz32(request.insn.size), return_address(env, request));
    return resume(env, frame, 0);
}

static uint64_t fuse(uint64_t operand, CPUX86State *env, Frame *frame, Request request)
{
    ZMMReg rm = { 0 };

    publish(env, frame);
    memcpy(&rm, (void *)operand, request.insn.size);
    x86_fma(env, request.insn.opcode, request.insn.w, request.insn.l, &env->xmm_regs[request.insn.reg],
            &env->xmm_regs[request.insn.vvvv], &rm, return_address(env, request));
    return resume(env, frame, 0);
}
