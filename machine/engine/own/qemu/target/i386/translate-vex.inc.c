/*
 * What x86-64-v3 adds: part of translate.c.
 *
 * A vector instruction takes three steps. Its source, if that is memory or a general register, goes to xmm_t0. It computes into xmm_t1.
 * That goes to its destination. So operands may be the same register, and an exception finds all of them unchanged.
 */
#include "avx.h"
#include "vector_forms.h"

#define YMM(n) ((int)offsetof(CPUX86State, xmm_regs[n]))
enum { VEX_SOURCE = offsetof(CPUX86State, xmm_t0), VEX_RESULT = offsetof(CPUX86State, xmm_t1), LANE = 16 };

/* @bytes at A0 go to VEX_SOURCE. */
static void gen_vex_load(DisasContext *s, int bytes)
{
    TCGContext *tcg_ctx = s->uc->tcg_ctx;

    if (bytes <= 8) {
        gen_op_ld_v(s, ctz32(bytes), s->T0, s->A0);
        tcg_gen_st_tl(tcg_ctx, s->T0, tcg_ctx->cpu_env, VEX_SOURCE);
        return;
    }
    gen_ldo_env_A0(s, VEX_SOURCE);
    if (bytes > LANE) {
        s->vector_alignment = 0;
        tcg_gen_addi_tl(tcg_ctx, s->A0, s->A0, LANE);
        gen_ldo_env_A0(s, VEX_SOURCE + LANE);
    }
}

static void gen_vex_store(DisasContext *s, int bytes, int from)
{
    TCGContext *tcg_ctx = s->uc->tcg_ctx;

    if (bytes == LANE) {
        gen_sto_env_A0(s, from);
        return;
    }
    s->vector_access = bytes > LANE;
    if (bytes > LANE && !s->vector_alignment) {
        gen_probe(s, bytes, MMU_DATA_STORE);
    }
    for (int at = 0; at < bytes; at += 8) {
        tcg_gen_ld_tl(tcg_ctx, s->T0, tcg_ctx->cpu_env, from + at);
        tcg_gen_addi_tl(tcg_ctx, s->tmp0, s->A0, at);
        gen_op_st_v(s, ctz32(MIN(bytes, 8)) | (at ? 0 : s->vector_alignment), s->T0, s->tmp0);
    }
}

static void gen_zero_upper_lane(DisasContext *s, int reg)
{
    tcg_gen_gvec_dup64i(s->uc->tcg_ctx, YMM(reg) + LANE, LANE, LANE, 0);
}

/* The arguments of a helper go to ptr0, ptr1 and tmp2_i32. */
static void gen_vex_arguments(DisasContext *s, int destination, int source, uint32_t number)
{
    TCGContext *tcg_ctx = s->uc->tcg_ctx;

    tcg_gen_addi_ptr(tcg_ctx, s->ptr0, tcg_ctx->cpu_env, destination);
    tcg_gen_addi_ptr(tcg_ctx, s->ptr1, tcg_ctx->cpu_env, source);
    tcg_gen_movi_i32(tcg_ctx, s->tmp2_i32, number);
}

/* SSE's helper for a lane of the instruction, or NULL. */
static void *lane_helper(VexCode code)
{
    const int map = code.opcode >> 8, b = code.opcode & 0xff;
    void *helper = map == 1 ? (void *)sse_op_table1[b][code.prefix] : map == 2 ? (void *)sse_op_table6[b].op[1] : sse_op_table7[b].op[1];

    return helper == SSE_SPECIAL || code.opcode == 0x217 ? NULL : helper;
}

/* The bits of the immediate byte that belong to the lower lane alone. */
static int immediate_bits_of_lane(VexCode code)
{
    switch (code.opcode) {
    case 0x1c6: return code.prefix ? 2 : 0; /* shufpd */
    case 0x30c: return 4; /* blendps */
    case 0x30d: return 2; /* blendpd */
    case 0x342: return 3; /* mpsadbw */
    default: return 0;
    }
}

static void gen_vex_lane(DisasContext *s, const VectorForm *form, VexCode code, int source, int lane)
{
    TCGContext *tcg_ctx = s->uc->tcg_ctx;
    const int b = code.opcode & 0xff, to = VEX_RESULT + lane * LANE, first = YMM(code.vvvv) + lane * LANE;
    int second = source + (form->flags & FORM_BYTES_BY_L ? lane * form->bytes : 0);
    void *helper = lane_helper(code);

    if (code.opcode < 0x200 && sse_vectors[b].gen) {
        sse_vectors[b].gen(tcg_ctx, sse_vectors[b].size, to, first, second, LANE, LANE);
        return;
    }
    tcg_ctx->cost += code.opcode == 0x342 || code.opcode == 0x344 ? float_cost(s, 1, 1) : UC_COST_LANE; /* mpsadbw, pclmulqdq */
    gen_op_movo(s, to, first);
    if (second % sizeof(uint64_t)) {
        /* A helper needs an aligned register, and the upper lane of VPMOVSX or VPMOVZX may begin 2 or 4 bytes into its source. */
        tcg_gen_ld_i32(tcg_ctx, s->tmp2_i32, tcg_ctx->cpu_env, second);
        second = VEX_SOURCE + LANE;
        tcg_gen_st_i32(tcg_ctx, s->tmp2_i32, tcg_ctx->cpu_env, second);
    }
    gen_vex_arguments(s, to, second, code.immediate >> lane * immediate_bits_of_lane(code));
    if (code.opcode >= 0x300) {
        ((SSEFunc_0_eppi)helper)(tcg_ctx, tcg_ctx->cpu_env, s->ptr0, s->ptr1, s->tmp2_i32);
    } else if (form->flags & FORM_IMM8) {
        ((SSEFunc_0_ppi)helper)(tcg_ctx, s->ptr0, s->ptr1, s->tmp2_i32);
    } else {
        ((SSEFunc_0_epp)helper)(tcg_ctx, tcg_ctx->cpu_env, s->ptr0, s->ptr1);
    }
}

static void gen_vex_shift(DisasContext *s, VexCode code, int source, int lane)
{
    TCGContext *tcg_ctx = s->uc->tcg_ctx;
    const int to = VEX_RESULT + lane * LANE, operation = code.reg & 7;

    gen_op_movo(s, to, source + lane * LANE);
    if (!gen_vector_shift(tcg_ctx, operation, code.opcode & 3, to, code.immediate)) {
        tcg_ctx->cost += UC_COST_LANE;
        gen_vex_arguments(s, to, VEX_SOURCE, code.immediate);
        tcg_gen_st_i32(tcg_ctx, s->tmp2_i32, tcg_ctx->cpu_env, VEX_SOURCE);
        (operation == 3 ? gen_helper_psrldq_xmm : gen_helper_pslldq_xmm)(tcg_ctx, tcg_ctx->cpu_env, s->ptr0, s->ptr1);
    }
}

static int vex_float_cost(DisasContext *s, const VectorForm *form, VexCode code)
{
    const int operations = form->kind == VECTOR_REGULAR || form->kind == VECTOR_STRINGS ? 1 : 2; /* on each element */

    return form->flags & FORM_SCALAR ? float_cost(s, 1, 0) : float_cost(s, operations, 1 + code.l);
}

/* The second step. It returns where the result is. */
static int gen_vex_result(DisasContext *s, const VectorForm *form, VexCode code, int source)
{
    TCGContext *tcg_ctx = s->uc->tcg_ctx;

    if (form->flags & (FORM_ALIGNED | FORM_UNALIGNED)) { /* the moves of whole vectors */
        return source;
    }
    if ((form->flags & FORM_MXCSR) || form->kind == VECTOR_ESTIMATE) {
        tcg_ctx->cost += vex_float_cost(s, form, code);
        gen_vex_arguments(s, VEX_RESULT, source, code.bits);
        tcg_gen_movi_i32(tcg_ctx, s->tmp3_i32, !!(form->flags & FORM_SCALAR));
        gen_helper_avx_float(tcg_ctx, tcg_ctx->cpu_env, s->ptr1, s->tmp2_i32, s->tmp3_i32);
    } else if (form->vvvv & OPERAND_WRITTEN) {
        for (int lane = 0; lane <= code.l; lane++) {
            gen_vex_shift(s, code, source, lane);
        }
    } else if (lane_helper(code)) {
        for (int lane = 0; lane <= code.l; lane++) {
            gen_vex_lane(s, form, code, source, lane);
        }
    } else {
        tcg_ctx->cost += UC_COST_LANE << code.l;
        gen_vex_arguments(s, VEX_RESULT, source, code.bits);
        gen_helper_avx(tcg_ctx, tcg_ctx->cpu_env, s->ptr1, s->tmp2_i32);
    }
    return VEX_RESULT;
}

static void gen_vex_write(DisasContext *s, int role, int reg, int result, bool l)
{
    TCGContext *tcg_ctx = s->uc->tcg_ctx;

    if (role & OPERAND_GENERAL) {
        tcg_gen_ld_tl(tcg_ctx, tcg_ctx->cpu_regs[reg], tcg_ctx->cpu_env, result);
        return;
    }
    gen_op_movo(s, YMM(reg), result);
    if (l) {
        gen_op_movo(s, YMM(reg) + LANE, result + LANE);
    } else {
        gen_zero_upper_lane(s, reg);
    }
}

static void gen_vex_flags(DisasContext *s, const VectorForm *form, VexCode code, int source)
{
    TCGContext *tcg_ctx = s->uc->tcg_ctx;

    if (form->kind == VECTOR_STRINGS) {
        tcg_ctx->cost += vex_float_cost(s, form, code);
        gen_vex_arguments(s, YMM(code.reg), source, code.immediate | (s->dflag == MO_64) << 8);
        ((SSEFunc_0_eppi)lane_helper(code))(tcg_ctx, tcg_ctx->cpu_env, s->ptr0, s->ptr1, s->tmp2_i32);
        if (!(code.opcode & 1)) {
            gen_zero_upper_lane(s, 0);
        }
    } else if (form->flags & FORM_MXCSR) { /* comiss */
        tcg_ctx->cost += vex_float_cost(s, form, code);
        gen_vex_arguments(s, YMM(code.reg), source, 0);
        ((SSEFunc_0_epp)lane_helper(code))(tcg_ctx, tcg_ctx->cpu_env, s->ptr0, s->ptr1);
    } else {
        tcg_gen_ld_tl(tcg_ctx, tcg_ctx->cpu_cc_src, tcg_ctx->cpu_env, gen_vex_result(s, form, code, source));
    }
    set_cc_op(s, CC_OP_EFLAGS);
}

/* All three steps. A0 has the address, if there is one. */
static void gen_vex_steps(DisasContext *s, const VectorForm *form, VexCode code, int rm)
{
    TCGContext *tcg_ctx = s->uc->tcg_ctx;
    const int bytes = vector_memory_bytes(form, code.l, code.w);
    int source = VEX_SOURCE;

    s->vector_alignment = !(form->flags & FORM_ALIGNED) ? 0 : code.l ? MO_ALIGN_32 : MO_ALIGN_16;
    if (code.has_memory && bytes >= LANE) { /* as a whole, before any of its parts */
        gen_check_segment(s, s->A0, bytes, form->rm & OPERAND_WRITTEN);
    }
    if (form->rm & OPERAND_WRITTEN) {
        source = YMM(code.reg);
    } else if (code.has_memory) {
        gen_vex_load(s, bytes);
    } else if (form->rm & OPERAND_GENERAL) {
        tcg_gen_st_tl(tcg_ctx, tcg_ctx->cpu_regs[rm], tcg_ctx->cpu_env, VEX_SOURCE);
    } else {
        source = YMM(rm);
    }

    if (form->flags & FORM_EFLAGS) {
        gen_vex_flags(s, form, code, source);
    } else if (form->kind == VECTOR_FMA) {
        tcg_ctx->cost += vex_float_cost(s, form, code);
        gen_vex_arguments(s, YMM(code.reg), source, code.bits);
        gen_helper_avx_fma(tcg_ctx, tcg_ctx->cpu_env, s->ptr1, s->tmp2_i32);
    } else if (!(form->rm & OPERAND_WRITTEN)) {
        gen_vex_write(s, form->reg, form->reg ? code.reg : code.vvvv, gen_vex_result(s, form, code, source), code.l);
    } else if (!code.has_memory) {
        gen_vex_write(s, form->rm, rm, gen_vex_result(s, form, code, source), code.l);
    } else {
        if (form->flags & FORM_MXCSR) { /* cvtps2ph: a fault leaves MXCSR as it is */
            gen_probe(s, bytes, MMU_DATA_STORE);
        }
        gen_vex_store(s, bytes, gen_vex_result(s, form, code, source));
    }
}

/* The vector of indices, or -1 if the gather is invalid. */
static int gather_index(CPUX86State *env, DisasContext *s, VexCode code, int modrm)
{
    const int index = s->aflag == MO_16 || (modrm & 7) != 4 ? -1 : (peek_code(env, s, 0) >> 3 & 7) | REX_X(s);

    return index == code.reg || index == code.vvvv || code.reg == code.vvvv ? -1 : index;
}

static void gen_gather(DisasContext *s, VexCode code, AddressParts address, int index)
{
    TCGContext *tcg_ctx = s->uc->tcg_ctx;
    VexAddressing how = { .bits = 0 };

    address.index = -1;
    tcg_gen_mov_tl(tcg_ctx, s->T0, gen_lea_modrm_1(s, address));
    how.index = index;
    how.scale = address.scale;
    how.is_wide = s->aflag == MO_64;
    how.segment = s->override >= 0 ? s->override : address.def_seg;
    how.is_checked = s->segment >= 0;
    tcg_ctx->cost += UC_COST_ELEMENTS << code.l;
    tcg_gen_movi_i32(tcg_ctx, s->tmp2_i32, code.bits);
    tcg_gen_movi_i32(tcg_ctx, s->tmp3_i32, how.bits);
    gen_helper_avx_gather(tcg_ctx, tcg_ctx->cpu_env, s->T0, s->tmp2_i32, s->tmp3_i32);
}

static void gen_vex_mxcsr(DisasContext *s, bool stores)
{
    TCGContext *tcg_ctx = s->uc->tcg_ctx;

    if (stores) {
        tcg_gen_ld32u_tl(tcg_ctx, s->T0, tcg_ctx->cpu_env, offsetof(CPUX86State, mxcsr));
        gen_op_st_v(s, MO_32, s->T0, s->A0);
        return;
    }
    tcg_gen_qemu_ld_i32(tcg_ctx, s->tmp2_i32, s->A0, s->mem_index, MO_LEUL);
    gen_helper_ldmxcsr(tcg_ctx, tcg_ctx->cpu_env, s->tmp2_i32);
    gen_jmp_im(s, s->pc - s->cs_base);
    gen_eob(s);
}

/* False: it is invalid. */
static bool gen_avx(CPUX86State *env, DisasContext *s, VexCode code, int modrm)
{
    TCGContext *tcg_ctx = s->uc->tcg_ctx;
    const VectorForm *form = vector_form(code.opcode >> 8, code.prefix, code.opcode & 0xff, modrm);
    const int rm = (modrm & 7) | REX_B(s), index = form && form->kind == VECTOR_GATHER ? gather_index(env, s, code, modrm) : 0;
    AddressParts address;

    if (!form || !vector_form_allows(form, code.l, code.w, s->vex_v) || index < 0 || !(s->flags & HF_AVX_MASK)) {
        return false;
    }
    code.l &= !(form->flags & FORM_SCALAR);
    code.w &= CODE64(s) || !((form->reg | form->rm) & OPERAND_GENERAL);
    s->rip_offset = !!(form->flags & FORM_IMM8);
    address = gen_lea_modrm_0(env, s, modrm);
    if (form->flags & FORM_IMM8) {
        code.immediate = x86_ldub_code(env, s) & ((form->flags & FORM_IS4) && !CODE64(s) ? 0x7f : 0xff);
    }
    if (s->flags & HF_TS_MASK) {
        gen_exception(s, EXCP07_PREX, s->pc_start - s->cs_base);
        return true;
    }
    if (code.has_memory) {
        gen_lea_v_seg(s, s->aflag, gen_lea_modrm_1(s, address), address.def_seg, s->override);
    }
    tcg_ctx->nb_vectors++;
    switch (form->kind) {
    case VECTOR_GATHER:
        gen_gather(s, code, address, index);
        break;
    case VECTOR_MASKED_MOVE:
        tcg_ctx->cost += if_direct(s, UC_COST_ELEMENTS, UC_COST_ELEMENTS << code.l);
        tcg_gen_movi_i32(tcg_ctx, s->tmp2_i32, code.bits);
        tcg_gen_movi_i32(tcg_ctx, s->tmp3_i32, s->segment);
        gen_helper_avx_masked_move(tcg_ctx, tcg_ctx->cpu_env, s->A0, s->tmp2_i32, s->tmp3_i32);
        break;
    case VECTOR_ZERO:
        tcg_ctx->cost += UC_COST_LANE << code.l;
        tcg_gen_movi_i32(tcg_ctx, s->tmp2_i32, code.l);
        gen_helper_avx_zero(tcg_ctx, tcg_ctx->cpu_env, s->tmp2_i32);
        break;
    case VECTOR_MXCSR:
        gen_vex_mxcsr(s, form->rm & OPERAND_WRITTEN);
        break;
    case VECTOR_MASKMOVDQU:
        tcg_ctx->cost += UC_COST_MASKED_STORE;
        gen_lea_v_seg(s, s->aflag, tcg_ctx->cpu_regs[R_EDI], R_DS, s->override);
        gen_probe(s, LANE, MMU_DATA_STORE); /* whatever the mask is */
        gen_vex_arguments(s, YMM(code.reg), YMM(rm), 0);
        gen_helper_maskmov_xmm(tcg_ctx, tcg_ctx->cpu_env, s->ptr0, s->ptr1, s->A0);
        break;
    default:
        gen_vex_steps(s, form, code, rm);
        break;
    }
    return true;
}

/* BMI1 and BMI2: the prefix, the map and the opcode. */
enum {
    BMI_ANDN = 0x02f2, BMI_BLS = 0x02f3, BMI_BZHI = 0x02f5, BMI_PEXT = 0x22f5, BMI_PDEP = 0x32f5, BMI_MULX = 0x32f6,
    BMI_BEXTR = 0x02f7, BMI_SHLX = 0x12f7, BMI_SARX = 0x22f7, BMI_SHRX = 0x32f7, BMI_RORX = 0x33f0,
};

static bool is_bmi(DisasContext *s, int operation, int extension)
{
    switch (operation) {
    case BMI_BLS:
        return extension >= 1 && extension <= 3;
    case BMI_RORX:
        return s->vex_v == 0;
    case BMI_ANDN: case BMI_BZHI: case BMI_PEXT: case BMI_PDEP: case BMI_MULX: case BMI_BEXTR: case BMI_SHLX: case BMI_SARX: case BMI_SHRX:
        return true;
    default:
        return false;
    }
}

/* T0 keeps as many bits as byte @place of T1 says. tmp4 is 1 if those are fewer than it has, or else 0. */
static void gen_keep_low_bits(DisasContext *s, int place)
{
    TCGContext *tcg_ctx = s->uc->tcg_ctx;

    tcg_gen_extract_tl(tcg_ctx, s->T1, s->T1, 8 * place, 8);
    tcg_gen_setcondi_tl(tcg_ctx, TCG_COND_LTU, s->tmp4, s->T1, 8 << s->dflag);
    tcg_gen_andi_tl(tcg_ctx, s->T1, s->T1, 63);
    tcg_gen_shl_tl(tcg_ctx, s->T1, s->tmp4, s->T1);
    tcg_gen_subi_tl(tcg_ctx, s->T1, s->T1, 1);
    tcg_gen_and_tl(tcg_ctx, s->T0, s->T0, s->T1);
}

/* Those that set flags: T0 of T0 and T1. With CC_OP_BMILG, the carry says that cc_src is 0. */
static void gen_bmi_with_flags(DisasContext *s, int operation, int extension)
{
    TCGContext *tcg_ctx = s->uc->tcg_ctx;

    switch (operation) {
    case BMI_ANDN:
        tcg_gen_andc_tl(tcg_ctx, s->T0, s->T0, s->T1);
        break;
    case BMI_BEXTR:
        tcg_ctx->nb_vectors++; /* it is as much code */
        tcg_gen_andi_tl(tcg_ctx, s->tmp0, s->T1, 63);
        tcg_gen_shr_tl(tcg_ctx, s->T0, s->T0, s->tmp0);
        tcg_gen_andi_tl(tcg_ctx, s->tmp0, s->T1, 0xc0); /* nothing is left if it starts beyond 63 */
        tcg_gen_setcondi_tl(tcg_ctx, TCG_COND_EQ, s->tmp0, s->tmp0, 0);
        tcg_gen_mul_tl(tcg_ctx, s->T0, s->T0, s->tmp0);
        gen_keep_low_bits(s, 1);
        break;
    case BMI_BZHI:
        gen_keep_low_bits(s, 0);
        tcg_gen_mov_tl(tcg_ctx, tcg_ctx->cpu_cc_src, s->tmp4);
        break;
    default: /* blsr, blsmsk, blsi */
        tcg_gen_setcondi_tl(tcg_ctx, extension == 3 ? TCG_COND_EQ : TCG_COND_NE, tcg_ctx->cpu_cc_src, s->T0, 0);
        tcg_gen_subi_tl(tcg_ctx, s->T1, s->T0, 1);
        (extension == 1 ? tcg_gen_and_tl : extension == 2 ? tcg_gen_xor_tl : tcg_gen_andc_tl)(tcg_ctx, s->T0, s->T0, s->T1);
        break;
    }
    gen_op_update1_cc(s);
    set_cc_op(s, (operation == BMI_ANDN || operation == BMI_BEXTR ? CC_OP_LOGICB : CC_OP_BMILGB) + s->dflag);
}

/* False: it is none of them. */
static bool gen_bmi(CPUX86State *env, DisasContext *s, VexCode code, int modrm)
{
    TCGContext *tcg_ctx = s->uc->tcg_ctx;
    const int operation = code.prefix << 12 | code.opcode;
    const MemOp size = s->dflag;

    if (code.l || !is_bmi(s, operation, code.reg & 7)) {
        return false;
    }
    s->rip_offset = operation == BMI_RORX;
    gen_ldst_modrm(env, s, modrm, size, OR_TMP0, 0);
    (operation == BMI_SARX ? gen_exts : gen_extu)(tcg_ctx, size, s->T0);
    tcg_gen_mov_tl(tcg_ctx, s->T1, tcg_ctx->cpu_regs[operation == BMI_MULX ? R_EDX : code.vvvv]);
    switch (operation) {
    case BMI_PEXT: case BMI_PDEP:
        tcg_ctx->cost += UC_COST_SCATTERED_BITS << (size == MO_64);
        (operation == BMI_PEXT ? gen_helper_pext : gen_helper_pdep)(tcg_ctx, s->T0, s->T1, s->T0);
        break;
    case BMI_MULX:
        if (size == MO_64) {
            tcg_gen_mulu2_tl(tcg_ctx, s->T1, s->T0, s->T0, s->T1);
        } else {
            gen_extu(tcg_ctx, size, s->T1);
            tcg_gen_mul_tl(tcg_ctx, s->T1, s->T0, s->T1);
            tcg_gen_shri_tl(tcg_ctx, s->T0, s->T1, 32);
        }
        gen_op_mov_reg_v(s, size, code.vvvv, s->T1);
        break;
    case BMI_SHLX: case BMI_SARX: case BMI_SHRX:
        tcg_gen_andi_tl(tcg_ctx, s->T1, s->T1, (8 << size) - 1);
        (operation == BMI_SHLX ? tcg_gen_shl_tl : operation == BMI_SARX ? tcg_gen_sar_tl : tcg_gen_shr_tl)(tcg_ctx, s->T0, s->T0, s->T1);
        break;
    case BMI_RORX:
        if (size == MO_32) {
            tcg_gen_deposit_tl(tcg_ctx, s->T0, s->T0, s->T0, 32, 32);
        }
        tcg_gen_rotri_tl(tcg_ctx, s->T0, s->T0, x86_ldub_code(env, s) & 63);
        break;
    default:
        gen_bmi_with_flags(s, operation, code.reg & 7);
        break;
    }
    gen_op_mov_reg_v(s, size, operation == BMI_BLS ? code.vvvv : code.reg, s->T0);
    return true;
}

/* Whether the byte C4 or C5 that was just read is a prefix of this model, and not LES or LDS. */
static bool begins_vex(CPUX86State *env, DisasContext *s)
{
    return x86_is_v3(env) && s->pe && !s->vm86 && (CODE64(s) || peek_code(env, s, 0) >= 0xc0);
}

/* The instruction that begins with @prefixes and this @first byte of VEX. False: it is invalid. */
static bool gen_vex(CPUX86State *env, DisasContext *s, int first, int prefixes)
{
    const int second = x86_ldub_code(env, s);
    /* The bytes of the long prefix: R, X, B and the map; W, vvvv, L and the prefix. */
    const int high = first == 0xc4 ? second : (second & 0x80) | 0x61, low = first == 0xc4 ? x86_ldub_code(env, s) : second & 0x7f;
    const int map = high & 31, extensions = CODE64(s) ? ~high : 0;
    const bool other_addresses = prefixes & PREFIX_ADR;
    VexCode code = { .bits = 0 };
    int modrm;

    if ((prefixes & ~PREFIX_ADR) || map < 1 || map > 3) {
        return false;
    }
    code.opcode = map << 8 | x86_ldub_code(env, s);
    s->opcode = code.opcode;
    s->opcode_end = s->pc;
    s->is_wide_vex = low >> 2 & 1;
    modrm = code.opcode == 0x177 ? 0xc0 : x86_ldub_code(env, s);
    s->vex_v = ~low >> 3 & 15;
    code.vvvv = s->vex_v & (CODE64(s) ? 15 : 7);
    code.prefix = low & 3;
    code.l = low >> 2 & 1;
    code.w = low >> 7;
    code.has_memory = modrm < 0xc0;
    code.reg = (modrm >> 3 & 7) | (extensions >> 4 & 8);
    s->rex_x = extensions >> 3 & 8;
    s->rex_b = extensions >> 2 & 8;
    s->prefix = prefixes | PREFIX_VEX;
    s->dflag = CODE64(s) && code.w ? MO_64 : MO_32;
    s->aflag = CODE64(s) ? (other_addresses ? MO_32 : MO_64) : s->code32 != other_addresses ? MO_32 : MO_16;
    return gen_bmi(env, s, code, modrm) || gen_avx(env, s, code, modrm);
}

static void gen_require_xsave(DisasContext *s)
{
    TCGContext *tcg_ctx = s->uc->tcg_ctx;

    tcg_gen_movi_i32(tcg_ctx, s->tmp2_i32, CR4_OSXSAVE_MASK);
    gen_helper_cr4_testbit(tcg_ctx, tcg_ctx->cpu_env, s->tmp2_i32);
}

/* XSAVE and XRSTOR. */
static void gen_xsave(CPUX86State *env, DisasContext *s, int modrm, bool restores)
{
    TCGContext *tcg_ctx = s->uc->tcg_ctx;

    gen_lea_modrm(env, s, modrm);
    gen_require_xsave(s);
    if (s->flags & HF_TS_MASK) {
        gen_exception(s, EXCP07_PREX, s->pc_start - s->cs_base);
        return;
    }
    tcg_ctx->cost += UC_COST_FLOAT_STATE;
    tcg_gen_movi_i32(tcg_ctx, s->tmp2_i32, s->dflag == MO_64);
    tcg_gen_movi_i32(tcg_ctx, s->tmp3_i32, s->segment);
    (restores ? gen_helper_xrstor : gen_helper_xsave)(tcg_ctx, tcg_ctx->cpu_env, s->A0, s->tmp2_i32, s->tmp3_i32);
    if (restores) {
        gen_jmp_im(s, s->pc - s->cs_base);
        gen_eob(s);
    }
}
