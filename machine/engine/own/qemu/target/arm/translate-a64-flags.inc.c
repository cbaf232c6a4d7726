/*
 * Unicorn: the condition flags of AArch64.
 *
 * They are one word, which an x86-64 host gets with two instructions. A condition in the same block does not read them, but
 * compares the values again. What later versions of the architecture do with the flags is not adapted: no model has it.
 */

/* A condition: @a and @b, of 64 bits if @sf and else of 32, compare like this. */
typedef struct DisasCompare64 {
    TCGCond cond;
    TCGv_i64 a, b;
    bool sf;
} DisasCompare64;

static void gen_get_carry(TCGContext *tcg_ctx, TCGv_i64 carry)
{
    tcg_gen_not_i64(tcg_ctx, carry, tcg_ctx->cpu_nzcv);
    tcg_gen_extract_i64(tcg_ctx, carry, carry, NZCV_NOT_C, 1);
}

/* Bit @to_bit of @to changes if bit @from_bit of @from is set; and likewise the next ones, @bits in all. */
static void gen_xor_bits(TCGContext *tcg_ctx, TCGv_i64 to, int to_bit, TCGv_i64 from, int from_bit, int bits)
{
    TCGv_i64 moved = tcg_temp_new_i64(tcg_ctx);

    tcg_gen_extract_i64(tcg_ctx, moved, from, from_bit, bits);
    tcg_gen_shli_i64(tcg_ctx, moved, moved, to_bit);
    tcg_gen_xor_i64(tcg_ctx, to, to, moved);
    tcg_temp_free_i64(tcg_ctx, moved);
}

/* What uc_flags does, for hosts without it (Hacker's Delight, 2-13). */
static void gen_flags_portably(DisasContext *s, TCGFlagsOf of, int sf, TCGv_i64 result, TCGv_i64 a, TCGv_i64 second)
{
    TCGContext *tcg_ctx = s->uc->tcg_ctx;
    TCGv_i64 b = new_tmp_a64(s), flag = new_tmp_a64(s), differ = new_tmp_a64(s), nzcv = tcg_ctx->cpu_nzcv;
    const int sign = sf ? 63 : 31;

    tcg_gen_extract_i64(tcg_ctx, flag, result, 0, sign + 1);
    tcg_gen_setcondi_i64(tcg_ctx, TCG_COND_EQ, flag, flag, 0);
    tcg_gen_shli_i64(tcg_ctx, nzcv, flag, NZCV_Z);
    gen_xor_bits(tcg_ctx, nzcv, NZCV_N, result, sign, 1);
    tcg_gen_xori_i64(tcg_ctx, b, second, of == TCG_FLAGS_OF_SUB ? -1 : 0);
    tcg_gen_xor_i64(tcg_ctx, differ, a, b);
    tcg_gen_xor_i64(tcg_ctx, flag, result, a);
    tcg_gen_andc_i64(tcg_ctx, flag, flag, differ);
    gen_xor_bits(tcg_ctx, nzcv, NZCV_V, flag, sign, 1);
    tcg_gen_andc_i64(tcg_ctx, differ, differ, result);
    tcg_gen_and_i64(tcg_ctx, flag, a, b);
    tcg_gen_nor_i64(tcg_ctx, flag, flag, differ);
    gen_xor_bits(tcg_ctx, nzcv, NZCV_NOT_C, flag, sign, 1);
}

/* @dest = @a - @b, @a + @b, or that and the carry; sets the flags. */
static void gen_flags(DisasContext *s, TCGFlagsOf of, int sf, TCGv_i64 dest, TCGv_i64 a, TCGv_i64 b)
{
    TCGContext *tcg_ctx = s->uc->tcg_ctx;
    TCGv_i64 result = new_tmp_a64(s), zero = new_tmp_a64_zero(s);

    (of == TCG_FLAGS_OF_SUB ? tcg_gen_sub_i64 : tcg_gen_add_i64)(tcg_ctx, result, a, b);
    if (of == TCG_FLAGS_OF_ADC) {
        TCGv_i64 carry = new_tmp_a64(s);

        gen_get_carry(tcg_ctx, carry);
        tcg_gen_add_i64(tcg_ctx, result, result, carry);
    }
    if (TCG_TARGET_HAS_uc_flags) {
        tcg_gen_op6ii_i64(tcg_ctx, INDEX_op_uc_flags, tcg_ctx->cpu_nzcv, a, b,
                          of == TCG_FLAGS_OF_ADC ? tcg_ctx->cpu_nzcv : zero, of, sf);
    } else {
        gen_flags_portably(s, of, sf, result, a, b);
    }
    tcg_gen_mov_i64(tcg_ctx, s->compared.a, of == TCG_FLAGS_OF_SUB ? a : result);
    tcg_gen_mov_i64(tcg_ctx, s->compared.b, of == TCG_FLAGS_OF_SUB ? b : zero);
    tcg_gen_extract_i64(tcg_ctx, dest, result, 0, sf ? 64 : 32);
    s->compared.what = of == TCG_FLAGS_OF_SUB ? COMPARED_TWO : COMPARED_RESULT;
    s->compared.sf = sf;
    s->compared.labels = tcg_ctx->nb_labels;
}

/* Set NZCV as for a logical operation: NZ as per result, CV cleared. */
static void gen_logic_CC(DisasContext *s, int sf, TCGv_i64 result)
{
    gen_flags(s, TCG_FLAGS_OF_ADD, sf, new_tmp_a64(s), result, new_tmp_a64_zero(s));
}

/* Condition @cc, for this instruction. */
static DisasCompare64 a64_condition(DisasContext *s, int cc)
{
    enum { EQ, CS, MI, VS, HI, GE, GT, AL }; /* the next number of each is its opposite */
    static const TCGCond again[][AL + 1] = { /* the others are TCG_COND_NEVER */
        [COMPARED_TWO] = { [EQ] = TCG_COND_EQ, [CS] = TCG_COND_GEU, [HI] = TCG_COND_GTU, [GE] = TCG_COND_GE, [GT] = TCG_COND_GT },
        [COMPARED_RESULT] = { [EQ] = TCG_COND_EQ, [MI] = TCG_COND_LT },
    };
    enum { N = 1 << NZCV_N, Z = 1 << NZCV_Z, NOT_C = 1 << NZCV_NOT_C, V = 1 << NZCV_V };
    static const int tested[AL + 1] = { [EQ] = Z, [CS] = NOT_C, [MI] = N, [VS] = V, [HI] = NOT_C | Z, [GE] = N, [GT] = N | Z };
    TCGContext *tcg_ctx = s->uc->tcg_ctx;
    const int which = cc >> 1;
    DisasCompare64 c = { again[s->compared.what][which], s->compared.a, s->compared.b, s->compared.sf };

    if (c.cond == TCG_COND_NEVER || s->compared.labels != tcg_ctx->nb_labels) {
        c.cond = which == EQ || which == MI || which == VS ? TCG_COND_NE : TCG_COND_EQ;
        c.a = new_tmp_a64_zero(s);
        c.b = new_tmp_a64_zero(s);
        c.sf = true;
        if (which == GE || which == GT) { /* whether N and V differ */
            tcg_gen_shli_i64(tcg_ctx, c.a, tcg_ctx->cpu_nzcv, NZCV_N - NZCV_V);
        }
        tcg_gen_xor_i64(tcg_ctx, c.a, c.a, tcg_ctx->cpu_nzcv);
        tcg_gen_andi_i64(tcg_ctx, c.a, c.a, tested[which]);
    }
    c.cond = which == AL ? TCG_COND_ALWAYS : cc & 1 ? tcg_invert_cond(c.cond) : c.cond;
    return c;
}

/* The same with values of 64 bits. */
static DisasCompare64 a64_test_cc(DisasContext *s, int cc)
{
    DisasCompare64 c = a64_condition(s, cc), wide = c;

    if (!c.sf) { /* this keeps the order of unsigned numbers, too */
        wide = (DisasCompare64){ c.cond, new_tmp_a64(s), new_tmp_a64(s), true };
        tcg_gen_ext32s_i64(s->uc->tcg_ctx, wide.a, c.a);
        tcg_gen_ext32s_i64(s->uc->tcg_ctx, wide.b, c.b);
    }
    return wide;
}

/* Branches to a new label if @cc holds. */
static TCGLabel *a64_jump_cc(DisasContext *s, int cc)
{
    TCGContext *tcg_ctx = s->uc->tcg_ctx;
    DisasCompare64 c = a64_condition(s, cc);
    TCGLabel *label = gen_new_label(tcg_ctx);

    if (c.sf) {
        tcg_gen_brcond_i64(tcg_ctx, c.cond, c.a, c.b, label);
    } else {
        TCGv_i32 a = tcg_temp_new_i32(tcg_ctx), b = tcg_temp_new_i32(tcg_ctx);

        tcg_gen_extrl_i64_i32(tcg_ctx, a, c.a);
        tcg_gen_extrl_i64_i32(tcg_ctx, b, c.b);
        tcg_gen_brcond_i32(tcg_ctx, c.cond, a, b, label);
        tcg_temp_free_i32(tcg_ctx, a);
        tcg_temp_free_i32(tcg_ctx, b);
    }
    return label;
}

static void gen_get_nzcv(DisasContext *s, TCGv_i64 rt)
{
    TCGContext *tcg_ctx = s->uc->tcg_ctx;

    tcg_gen_movi_i64(tcg_ctx, rt, PSTATE_C);
    gen_xor_bits(tcg_ctx, rt, 30, tcg_ctx->cpu_nzcv, NZCV_Z, 2);
    gen_xor_bits(tcg_ctx, rt, 29, tcg_ctx->cpu_nzcv, NZCV_NOT_C, 1);
    gen_xor_bits(tcg_ctx, rt, 28, tcg_ctx->cpu_nzcv, NZCV_V, 1);
}

static void gen_set_nzcv(DisasContext *s, TCGv_i64 rt)
{
    TCGContext *tcg_ctx = s->uc->tcg_ctx;

    tcg_gen_movi_i64(tcg_ctx, tcg_ctx->cpu_nzcv, nzcv_of(0));
    gen_xor_bits(tcg_ctx, tcg_ctx->cpu_nzcv, NZCV_Z, rt, 30, 2);
    gen_xor_bits(tcg_ctx, tcg_ctx->cpu_nzcv, NZCV_NOT_C, rt, 29, 1);
    gen_xor_bits(tcg_ctx, tcg_ctx->cpu_nzcv, NZCV_V, rt, 28, 1);
    s->compared.what = COMPARED_NOTHING;
}

/* The flags become the four bits @nzcv, unless @when is 0. */
static void gen_force_nzcv(DisasContext *s, TCGv_i64 when, uint32_t nzcv)
{
    TCGContext *tcg_ctx = s->uc->tcg_ctx;
    TCGv_i64 forced = new_tmp_a64(s);

    tcg_gen_movi_i64(tcg_ctx, forced, nzcv_of(nzcv << 28));
    tcg_gen_movcond_i64(tcg_ctx, TCG_COND_NE, tcg_ctx->cpu_nzcv, when, new_tmp_a64_zero(s), forced, tcg_ctx->cpu_nzcv);
    s->compared.what = COMPARED_NOTHING;
}
