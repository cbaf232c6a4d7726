/* The table of vector_forms.h. */
#include "qemu/osdep.h"
#include "vector_forms.h"

enum { R = OPERAND_READ, W = OPERAND_WRITTEN, GR = OPERAND_GENERAL | R, GW = OPERAND_GENERAL | W };

enum {
    REG = FORM_REGISTER_ONLY, MEM = FORM_MEMORY_ONLY, ALIGNED = FORM_ALIGNED, UNALIGNED = FORM_UNALIGNED, IMM = FORM_IMM8,
    L0 = FORM_L0, L1 = FORM_L1, LIG = FORM_SCALAR, FP = FORM_MXCSR, EFLAGS = FORM_EFLAGS, BY_L = FORM_BYTES_BY_L, BY_W = FORM_BYTES_BY_W,
    NEW = FORM_VEX_ONLY, NEW_W0 = NEW | FORM_W0, NEW_W1 = NEW | FORM_W1,
};

/* Of whole vectors. The arguments are the flags and the kind. */
#define UNARY(...) { W, 0, R, 16, BY_L | __VA_ARGS__ }
#define BINARY(...) { W, R, R, 16, BY_L | __VA_ARGS__ }
#define STORE(...) { R, 0, W, 16, BY_L | __VA_ARGS__ }
#define SCALAR(bytes, ...) { W, R, R, bytes, LIG | __VA_ARGS__ }
#define WIDEN(bytes, flags) { W, 0, R, bytes, BY_L | flags }
#define NONE { 0 }

/* The columns are the prefixes. */
#define PS_PD(...) { __VA_ARGS__, __VA_ARGS__ }
#define WITH_66(...) { NONE, __VA_ARGS__ }
#define ARITHMETIC(flags) { BINARY(flags), BINARY(flags), SCALAR(4, flags), SCALAR(8, flags) }
#define INTEGERS WITH_66(BINARY(0))
#define SHIFTS WITH_66({ W, R, R, 16 })

static const VectorForm map_0f[256][4] = {
    [0x10] = { UNARY(UNALIGNED), UNARY(UNALIGNED), { W, 0, R, 4, LIG }, { W, 0, R, 8, LIG } }, /* movups, movss */
    [0x11] = { STORE(UNALIGNED), STORE(UNALIGNED), { R, 0, W, 4, LIG }, { R, 0, W, 8, LIG } },
    [0x12] = { { W, R, R, 8, L0 }, { W, R, R, 8, L0 | MEM }, UNARY(0), { W, 0, R, 8, FORM_DUPLICATES } }, /* movlps, movsldup, movddup */
    [0x13] = PS_PD({ R, 0, W, 8, L0 | MEM }),
    [0x14 ... 0x15] = PS_PD(BINARY(0)), /* unpck */
    [0x16] = { { W, R, R, 8, L0 }, { W, R, R, 8, L0 | MEM }, UNARY(0) }, /* movhps, movshdup */
    [0x17] = PS_PD({ R, 0, W, 8, L0 | MEM }),
    [0x28] = PS_PD(UNARY(ALIGNED)), /* movaps */
    [0x29] = PS_PD(STORE(ALIGNED)),
    [0x2a] = { [2 ... 3] = { W, R, GR, 4, LIG | BY_W | FP } }, /* cvtsi2ss */
    [0x2b] = PS_PD(STORE(ALIGNED | MEM)), /* movntps */
    [0x2c ... 0x2d] = { NONE, NONE, { GW, 0, R, 4, LIG | FP }, { GW, 0, R, 8, LIG | FP } }, /* cvtss2si */
    [0x2e ... 0x2f] = { { R, 0, R, 4, LIG | FP | EFLAGS }, { R, 0, R, 8, LIG | FP | EFLAGS } }, /* comiss */
    [0x50] = PS_PD({ GW, 0, R, 16, BY_L | REG }), /* movmskps */
    [0x51] = { UNARY(FP), UNARY(FP), SCALAR(4, FP), SCALAR(8, FP) }, /* sqrt */
    [0x52 ... 0x53] = { UNARY(0, VECTOR_ESTIMATE), NONE, SCALAR(4, 0, VECTOR_ESTIMATE) },
    [0x54 ... 0x57] = PS_PD(BINARY(0)), /* and, andn, or, xor */
    [0x58 ... 0x59] = ARITHMETIC(FP),
    [0x5a] = { WIDEN(8, FP), UNARY(FP), SCALAR(4, FP), SCALAR(8, FP) }, /* cvtps2pd */
    [0x5b] = { UNARY(FP), UNARY(FP), UNARY(FP) }, /* cvtdq2ps */
    [0x5c ... 0x5f] = ARITHMETIC(FP),
    [0x60 ... 0x6d] = INTEGERS,
    [0x6e] = WITH_66({ W, 0, GR, 4, L0 | BY_W }), /* movd */
    [0x6f] = { NONE, UNARY(ALIGNED), UNARY(UNALIGNED) }, /* movdqa, movdqu */
    [0x70] = { [1 ... 3] = UNARY(IMM) }, /* pshufd */
    [0x71 ... 0x73] = WITH_66({ 0, W, R, 16, BY_L | REG | IMM }), /* shifts */
    [0x74 ... 0x76] = INTEGERS,
    [0x77] = { { 0, 0, 0, 0, NEW, VECTOR_ZERO } },
    [0x7c ... 0x7d] = { NONE, BINARY(FP), NONE, BINARY(FP) }, /* hadd, hsub */
    [0x7e] = { NONE, { R, 0, GW, 4, L0 | BY_W }, { W, 0, R, 8, L0 } }, /* movd, movq */
    [0x7f] = { NONE, STORE(ALIGNED), STORE(UNALIGNED) },
    [0xc2] = ARITHMETIC(FP | IMM), /* cmp */
    [0xc4] = WITH_66({ W, R, GR, 2, L0 | IMM }), /* pinsrw */
    [0xc5] = WITH_66({ GW, 0, R, 2, L0 | IMM | REG }), /* pextrw */
    [0xc6] = PS_PD(BINARY(IMM)), /* shufps */
    [0xd0] = { NONE, BINARY(FP), NONE, BINARY(FP) }, /* addsub */
    [0xd1 ... 0xd3] = SHIFTS,
    [0xd4 ... 0xd5] = INTEGERS,
    [0xd6] = WITH_66({ R, 0, W, 8, L0 }), /* movq */
    [0xd7] = WITH_66({ GW, 0, R, 16, BY_L | REG }), /* pmovmskb */
    [0xd8 ... 0xe0] = INTEGERS,
    [0xe1 ... 0xe2] = SHIFTS,
    [0xe3 ... 0xe5] = INTEGERS,
    [0xe6] = { NONE, UNARY(FP), WIDEN(8, FP), UNARY(FP) }, /* cvttpd2dq, cvtdq2pd, cvtpd2dq */
    [0xe7] = WITH_66(STORE(ALIGNED | MEM)), /* movntdq */
    [0xe8 ... 0xef] = INTEGERS,
    [0xf0] = { [3] = UNARY(UNALIGNED | MEM) }, /* lddqu */
    [0xf1 ... 0xf3] = SHIFTS,
    [0xf4 ... 0xf6] = INTEGERS,
    [0xf7] = WITH_66({ R, 0, R, 16, L0 | REG, VECTOR_MASKMOVDQU }),
    [0xf8 ... 0xfe] = INTEGERS,
};

#define EXTENSIONS(at) [at] = WIDEN(8, 0), WIDEN(4, 0), WIDEN(2, 0), WIDEN(8, 0), WIDEN(4, 0), WIDEN(8, 0)
#define FUSED { R | W, R, R, 16, BY_L | NEW | FP, VECTOR_FMA }
#define FUSED_PAIR FUSED, { R | W, R, R, 4, LIG | BY_W | NEW | FP, VECTOR_FMA }
#define FUSED_ROW(at) [at] = FUSED, FUSED, FUSED_PAIR, FUSED_PAIR, FUSED_PAIR, FUSED_PAIR

/* The other maps have only the prefix 66. */
static const VectorForm map_0f38[256] = {
    [0x00 ... 0x0b] = BINARY(0),
    [0x0c ... 0x0d] = BINARY(NEW_W0), /* permilps */
    [0x0e ... 0x0f] = { R, 0, R, 16, BY_L | EFLAGS | NEW_W0 }, /* testps */
    [0x13] = WIDEN(8, FP | NEW_W0), /* cvtph2ps */
    [0x16] = BINARY(L1 | NEW_W0), /* permps */
    [0x17] = { R, 0, R, 16, BY_L | EFLAGS }, /* ptest */
    [0x18] = { W, 0, R, 4, NEW_W0 }, /* broadcast */
    [0x19] = { W, 0, R, 8, NEW_W0 | L1 },
    [0x1a] = { W, 0, R, 16, NEW_W0 | L1 | MEM },
    [0x1c ... 0x1e] = UNARY(0), /* pabs */
    EXTENSIONS(0x20),
    [0x28 ... 0x29] = BINARY(0),
    [0x2a] = UNARY(ALIGNED | MEM), /* movntdqa */
    [0x2b] = BINARY(0),
    [0x2c ... 0x2d] = BINARY(MEM | NEW_W0, VECTOR_MASKED_MOVE),
    [0x2e ... 0x2f] = { R, R, W, 16, BY_L | MEM | NEW_W0, VECTOR_MASKED_MOVE },
    EXTENSIONS(0x30),
    [0x36] = BINARY(L1 | NEW_W0), /* permd */
    [0x37 ... 0x40] = BINARY(0),
    [0x41] = UNARY(L0), /* phminposuw */
    [0x45] = BINARY(NEW), /* psrlv, psrav, psllv */
    [0x46] = BINARY(NEW_W0),
    [0x47] = BINARY(NEW),
    [0x58] = { W, 0, R, 4, NEW_W0 }, /* pbroadcast */
    [0x59] = { W, 0, R, 8, NEW_W0 },
    [0x5a] = { W, 0, R, 16, NEW_W0 | L1 | MEM },
    [0x78] = { W, 0, R, 1, NEW_W0 },
    [0x79] = { W, 0, R, 2, NEW_W0 },
    [0x8c] = BINARY(MEM | NEW, VECTOR_MASKED_MOVE),
    [0x8e] = { R, R, W, 16, BY_L | MEM | NEW, VECTOR_MASKED_MOVE },
    [0x90 ... 0x93] = { R | W, R | W, R, 4, BY_W | MEM | NEW, VECTOR_GATHER },
    FUSED_ROW(0x96),
    FUSED_ROW(0xa6),
    FUSED_ROW(0xb6),
    [0xdb] = UNARY(L0), /* aes */
    [0xdc ... 0xdf] = BINARY(L0),
};

static const VectorForm map_0f3a[256] = {
    [0x00 ... 0x01] = UNARY(IMM | L1 | NEW_W1), /* permq */
    [0x02] = BINARY(IMM | NEW_W0), /* pblendd */
    [0x04 ... 0x05] = UNARY(IMM | NEW_W0), /* permilps */
    [0x06] = BINARY(IMM | L1 | NEW_W0), /* perm2f128 */
    [0x08 ... 0x09] = UNARY(IMM | FP), /* round */
    [0x0a] = SCALAR(4, IMM | FP),
    [0x0b] = SCALAR(8, IMM | FP),
    [0x0c ... 0x0f] = BINARY(IMM), /* blend, palignr */
    [0x14] = { R, 0, GW, 1, IMM | L0 }, /* pextr */
    [0x15] = { R, 0, GW, 2, IMM | L0 },
    [0x16] = { R, 0, GW, 4, IMM | L0 | BY_W },
    [0x17] = { R, 0, GW, 4, IMM | L0 },
    [0x18] = { W, R, R, 16, IMM | L1 | NEW_W0 }, /* insertf128, extractf128 */
    [0x19] = { R, 0, W, 16, IMM | L1 | NEW_W0 },
    [0x1d] = { R, 0, W, 8, IMM | BY_L | FP | NEW_W0 }, /* cvtps2ph */
    [0x20] = { W, R, GR, 1, IMM | L0 }, /* pinsrb, insertps, pinsrd */
    [0x21] = { W, R, R, 4, IMM | L0 },
    [0x22] = { W, R, GR, 4, IMM | L0 | BY_W },
    [0x38] = { W, R, R, 16, IMM | L1 | NEW_W0 }, /* inserti128, extracti128 */
    [0x39] = { R, 0, W, 16, IMM | L1 | NEW_W0 },
    [0x40] = BINARY(IMM | FP, VECTOR_DOT_PRODUCT),
    [0x41] = BINARY(IMM | FP | L0, VECTOR_DOT_PRODUCT),
    [0x42] = BINARY(IMM), /* mpsadbw */
    [0x44] = BINARY(IMM | L0), /* pclmulqdq */
    [0x46] = BINARY(IMM | L1 | NEW_W0), /* perm2i128 */
    [0x4a ... 0x4c] = BINARY(IMM | FORM_IS4 | NEW_W0), /* blendv */
    [0x60 ... 0x63] = { R, 0, R, 16, IMM | L0 | EFLAGS | UNALIGNED, VECTOR_STRINGS },
    [0xdf] = UNARY(IMM | L0), /* aeskeygenassist */
};

static const VectorForm *in_map_0f(int prefix, int opcode, int modrm)
{
    /* MOVSS and MOVSD between registers */
    static const VectorForm merges[2][2] = { { SCALAR(4, 0), SCALAR(8, 0) }, { { R, R, W, 4, LIG }, { R, R, W, 8, LIG } } };
    static const VectorForm mxcsr[2] = { { 0, 0, R, 4, L0 | MEM, VECTOR_MXCSR }, { 0, 0, W, 4, L0 | MEM, VECTOR_MXCSR } };
    const VectorForm *form = &map_0f[opcode][prefix];
    const int extension = modrm >> 3 & 7;

    switch (opcode) {
    case 0x10 ... 0x11: return prefix >= 2 && modrm >= 0xc0 ? &merges[opcode & 1][prefix & 1] : form;
    case 0x71 ... 0x72: return extension == 2 || extension == 4 || extension == 6 ? form : NULL;
    case 0x73: return extension & 2 ? form : NULL;
    case 0xae: return prefix == 0 && extension >> 1 == 1 ? &mxcsr[extension & 1] : NULL;
    default: return form;
    }
}

const VectorForm *vector_form(int map, int prefix, int opcode, int modrm)
{
    const VectorForm *form = NULL;

    if (map == 1) {
        form = in_map_0f(prefix, opcode, modrm);
    } else if (prefix == 1 && (map == 2 || map == 3)) {
        form = map == 2 ? &map_0f38[opcode] : &map_0f3a[opcode];
    }
    return form && (form->rm || form->kind) && !(form->flags & (modrm >= 0xc0 ? MEM : REG)) ? form : NULL;
}
