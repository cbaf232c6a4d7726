/* The stubs that look for an address in the TLB. They change nothing that a guest could notice. */

/* RCX becomes the entry with the address in T and the stamp in RSI. It changes RDX, and returns the jumps for a hit. */
static void emit_second_find(Block *b, bool is_large, uint8_t **hits)
{
    const int bits = is_large ? LARGE_SET_BITS : SMALL_SET_BITS;

    load(b, R_EDX, in(T));
    emit_with(b, X_SHIFT | WIDE, DO_SHR, in(R_EDX), is_large ? LARGE_PAGE_BITS : TARGET_PAGE_BITS, 1);
    emit_rotation(b, WIDE, R_ECX, in(R_EDX), bits);
    emit(b, X_ADD, R_ECX, in(R_ESI));
    emit_with(b, X_IMUL_BY, R_ECX, in(R_ECX), SET_STRIDE, 4);
    emit(b, X_ADD, R_ECX, in(R_EDX));
    compute(b, DO_AND, 0, in(R_ECX), (1 << bits) - 1);
    emit_with(b, X_SHIFT, DO_SHL, in(R_ECX), ctz32(2 * sizeof(X86Translation)), 1);
    emit(b, X_LEA | WIDE, R_ECX, (Operand){ true, R_EBX, R_ECX, 0, offsetof(X86SecondTlb, sets[is_large << SMALL_SET_BITS]) });
    for (int way = 0; way < 2; way++) {
        uint8_t *other;

        if (way) {
            compute(b, DO_ADD, WIDE, in(R_ECX), sizeof(X86Translation));
        }
        emit(b, X_CMP | WIDE, R_EDX, at(R_ECX, offsetof(X86Translation, number)));
        other = skip(b, X_JCC_SHORT | IF_NE);
        emit(b, X_CMP | WIDE, R_ESI, at(R_ECX, offsetof(X86Translation, stamp)));
        hits[way] = skip(b, X_JCC_SHORT | IF_E);
        land(b, other);
    }
}

/* SF says whether a refill is due. It changes RDX and RSI. */
static void emit_count_hit(Block *b)
{
    const Operand recent = { true, R_EBX, R_ESI, 2, offsetof(X86SecondTlb, recent) }, left = at(R_EBX, offsetof(X86SecondTlb, hits_left));
    uint8_t *other;

    emit_rotation(b, WIDE, R_EDX, in(T), TARGET_PAGE_BITS);
    emit(b, X_MOVZX_BYTE, R_ESI, in(R_EDX));
    emit(b, X_CMP, R_EDX, recent);
    emit(b, X_STORE, R_EDX, recent);
    other = skip(b, X_JCC_SHORT | IF_NE);
    compute(b, DO_SUB, 0, left, REPEATED_HIT - 1);
    land(b, other);
    emit(b, X_GROUP_5, DO_DEC, left);
}

static void emit_pops(Block *b)
{
    emit_short(b, X_POP, R_ESI);
    emit_short(b, X_POP, R_EBX);
    emit_short(b, X_POP, R_EDX);
    emit_short(b, X_POP, R_ECX);
}

/* Returns with the host's address in T if the second level has plain RAM there, or else goes to @slow. AX is the largest offset. */
static uint8_t *second_stub(Block *b, bool is_user, bool writes, const uint8_t *slow)
{
    uint8_t *miss = begin_stub(b), *stub, *hits[4];

    emit_pops(b);
    go(b, X_JMP, slow);

    stub = begin_stub(b);
    emit_short(b, X_PUSH, R_ECX);
    emit_short(b, X_PUSH, R_EDX);
    emit_short(b, X_PUSH, R_EBX);
    emit_short(b, X_PUSH, R_ESI);
    emit(b, X_LOAD, R_EDX, in(T));
    compute(b, DO_AND, 0, in(R_EDX), TARGET_PAGE_SIZE - 1);
    emit(b, X_CMP | WORD, R_EDX, in(A));
    go(b, X_JCC | IF_A, miss);
    load_constant(b, R_EBX, (uintptr_t)b->env->second_tlb);
    emit_rotation(b, WIDE, R_ESI, in(T), 55); /* upper_half() */
    compute(b, DO_AND, 0, in(R_ESI), 1);
    load(b, R_ESI, (Operand){ true, R_EBX, R_ESI, 3, offsetof(X86SecondTlb, stamps[mode_of(is_user)]) });
    emit_second_find(b, false, hits);
    emit_second_find(b, true, hits + 2);
    go(b, X_JMP, miss);

    for (int i = 0; i < ARRAY_SIZE(hits); i++) {
        land(b, hits[i]);
    }
    emit_rotation(b, WIDE, R_EDX, in(T), TARGET_PAGE_BITS);
    emit(b, X_ADD, R_EDX, at(R_ECX, offsetof(X86Translation, to_plain)));
    emit(b, X_MOVZX_BYTE, R_EDX, (Operand){ true, R_EBX, R_EDX, 0, offsetof(X86SecondTlb, plain) });
    QEMU_BUILD_BUG_ON(offsetof(X86Translation, to_plain) != offsetof(X86Translation, stamp) + 12);
    emit(b, X_AND, R_EDX, at(R_ECX, offsetof(X86Translation, stamp) + 8)); /* prot */
    test_byte(b, in(R_EDX), writes ? PAGE_WRITE : PAGE_READ);
    go(b, X_JCC | IF_E, miss);
    emit_count_hit(b);
    go(b, X_JCC | IF_S, miss);
    emit(b, X_ADD | WIDE, T, at(R_ECX, offsetof(X86Translation, to_host)));
    emit_pops(b);
    emit_code(b, X_RET, 0);
    return stub;
}

/* The lookup of a careful access. */
static uint8_t *access_stub(Block *b, bool is_user, bool writes, const uint8_t *second, const uint8_t *slow)
{
    uint8_t *miss = begin_stub(b), *misaligned, *stub;

    emit_short(b, X_POP, R_EDX);
    emit_short(b, X_POP, R_ECX);
    go(b, X_JMP, second);
    misaligned = b->at;
    emit_short(b, X_POP, R_EDX);
    emit_short(b, X_POP, R_ECX);
    go(b, X_JMP, slow);

    stub = begin_stub(b);
    emit_short(b, X_PUSH, R_ECX);
    emit_short(b, X_PUSH, R_EDX);
    emit_rotation(b, 0, R_ECX, in(A), 8 * offsetof(Request, access.misaligned));
    emit(b, sized(X_TEST, 1), R_ECX, in(T));
    go(b, X_JCC | IF_NE, misaligned);
    emit_tlb_place(b, is_user, R_ECX, FIELD(env_tlb(b->env)->f[MMU_USER_IDX].table));
    load(b, R_EDX, in(T));
    emit(b, X_SUB | WIDE, R_EDX, TLB_ENTRY(b, is_user, R_ECX, plain_page[writes]));
    compute(b, DO_CMP, WIDE, in(R_EDX), TARGET_PAGE_SIZE);
    go(b, X_JCC | IF_AE, miss);
    emit(b, X_CMP | WORD, R_EDX, in(A));
    go(b, X_JCC | IF_A, miss);
    emit(b, X_ADD | WIDE, T, TLB_ENTRY(b, is_user, R_ECX, addend));
    emit_short(b, X_POP, R_EDX);
    emit_short(b, X_POP, R_ECX);
    emit_code(b, X_RET, 0);
    return stub;
}
