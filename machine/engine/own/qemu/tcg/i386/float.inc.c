/*
 * Unicorn: floating point by the instructions of an x86-64 host.
 *
 * IEEE 754 says what a result is. Architectures differ in NaNs, in when a result is tiny, and in their flags. So the host's
 * result counts only if it is a normal number beyond the least exponent: then no flag but "inexact" can come of it. That flag
 * must be set already, the guest must round to the nearest number as the host does, and it must not take tiny numbers for zero.
 */
#include "fpu/softfloat-types.h"

static void tcg_out_float(TCGContext *s, TCGLabel *done, const TCGFloat *what)
{
    static const uint8_t opcodes[] = {
        [TCG_FMUL] = 0x59, [TCG_FDIV] = 0x5e, [TCG_FADD] = 0x58, [TCG_FSUB] = 0x5c,
        [TCG_FMADD] = 0x99, [TCG_FMSUB] = 0x9d, [TCG_FNMADD] = 0x9f, [TCG_FNMSUB] = 0x9b, /* their forms "132" */
    };
    const TCGType type = what->is_double ? TCG_TYPE_I64 : TCG_TYPE_I32;
    const int rexw = what->is_double ? P_REXW : 0, exponent_max = what->is_double ? 0x7ff : 0xff;
    TCGLabel *other = gen_new_label(s);

    QEMU_BUILD_BUG_ON(float_round_nearest_even != 0);
    tcg_out_modrm_offset(s, OPC_MOVZBL, TCG_REG_EAX, TCG_AREG0, what->status + offsetof(float_status, float_exception_flags));
    tcg_out_modrm(s, OPC_GRP3_Ev, EXT3_NOT, TCG_REG_EAX);
    tgen_arithi(s, ARITH_AND, TCG_REG_EAX, float_flag_inexact, 0);
    tcg_out_modrm_offset(s, OPC_OR_GbEb, TCG_REG_EAX, TCG_AREG0, what->status + offsetof(float_status, float_rounding_mode));
    tcg_out_modrm_offset(s, OPC_OR_GbEb, TCG_REG_EAX, TCG_AREG0, what->status + offsetof(float_status, flush_inputs_to_zero));
    tcg_out_jxx(s, JCC_JNE, other, 1);

    tcg_out_ld(s, type, TCG_REG_XMM0, TCG_AREG0, what->n); /* the rest of the vector is zero, and stays so */
    if (what->operation < TCG_FMADD) {
        tcg_out_vex_modrm_offset(s, opcodes[what->operation] | P_EXT | (what->is_double ? P_SIMDF2 : P_SIMDF3),
                                 TCG_REG_XMM0, TCG_REG_XMM0, TCG_AREG0, what->m);
    } else {
        tcg_out_ld(s, type, TCG_REG_XMM1, TCG_AREG0, what->a);
        tcg_out_vex_modrm_offset(s, opcodes[what->operation] | P_EXT38 | P_DATA16 | rexw,
                                 TCG_REG_XMM0, TCG_REG_XMM1, TCG_AREG0, what->m);
    }

    tcg_out_mov(s, type, TCG_REG_EAX, TCG_REG_XMM0);
    tcg_out_shifti(s, SHIFT_SHR + rexw, TCG_REG_EAX, what->is_double ? 52 : 23);
    tgen_arithi(s, ARITH_ADD, TCG_REG_EAX, 1, 0);
    tgen_arithi(s, ARITH_AND, TCG_REG_EAX, exponent_max, 0);
    tgen_arithi(s, ARITH_CMP, TCG_REG_EAX, 2, 0); /* the exponent was the greatest, 0 or 1 */
    tcg_out_jxx(s, JCC_JBE, other, 1);
    tcg_out_st(s, TCG_TYPE_V128, TCG_REG_XMM0, TCG_AREG0, what->d);
    tcg_out_jxx(s, JCC_JMP, done, 0);
    tcg_out_label(s, other, s->code_ptr);
}
