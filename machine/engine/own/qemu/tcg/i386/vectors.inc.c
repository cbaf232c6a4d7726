/*
 * Unicorn: a guest's vector registers on x86-64 hosts.
 *
 * Each instruction reads them from the CPU's state and writes its result there, and reading what was just written takes ten
 * cycles. So the last results are also in XMM8 to XMM15, until a function is called or a label is reached.
 */
#define TCG_REG_RESULTS TCG_REG_XMM8

/* At most @bytes at @base + @offset are written to. */
static void forget_results(TCGContext *s, TCGReg base, intptr_t offset, int bytes)
{
    unsigned valid;

    for (valid = s->results.valid; valid != 0; valid &= valid - 1) {
        const intptr_t result = s->results.offset[ctz32(valid)];

        if (base != TCG_AREG0 || (offset < result + s->results.bytes[ctz32(valid)] && result < offset + bytes)) {
            s->results.valid &= ~(1u << ctz32(valid));
        }
    }
}

static void tcg_out_ld_vector(TCGContext *s, TCGType type, TCGReg to, TCGReg base, intptr_t offset)
{
    unsigned valid = base == TCG_AREG0 ? s->results.valid : 0;

    for (; valid != 0; valid &= valid - 1) {
        if (s->results.offset[ctz32(valid)] == offset && s->results.bytes[ctz32(valid)] >= 8 << (type - TCG_TYPE_V64)) {
            tcg_out_mov(s, type, to, TCG_REG_RESULTS + ctz32(valid));
            return;
        }
    }
    tcg_out_ld(s, type, to, base, offset);
}

static void tcg_out_st_vector(TCGContext *s, TCGType type, TCGReg from, TCGReg base, intptr_t offset)
{
    tcg_out_st(s, type, from, base, offset);
    forget_results(s, base, offset, 8 << (type - TCG_TYPE_V64));
    if (TCG_TARGET_REG_BITS == 64 && type != TCG_TYPE_V256 && base == TCG_AREG0) {
        const int i = s->results.valid != UINT8_MAX ? cto32(s->results.valid) : s->results.next++ % 8;

        tcg_out_mov(s, type, TCG_REG_RESULTS + i, from);
        s->results.valid |= 1u << i;
        s->results.offset[i] = offset;
        s->results.bytes[i] = 8 << (type - TCG_TYPE_V64);
    }
}
