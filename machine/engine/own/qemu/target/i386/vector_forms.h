/*
 * The operands of the vector instructions that have a VEX prefix.
 *
 * An instruction of SSE on XMM registers has the form of its VEX twin with L = 0. It reads its destination where the twin reads vvvv,
 * and shifts rm in place where the twin writes vvvv. PBLENDVB, BLENDVPS and BLENDVPD have no twin with their opcodes.
 */
#ifndef I386_VECTOR_FORMS_H
#define I386_VECTOR_FORMS_H

/* The role of an operand. 0: the field is unused, or ModRM.reg extends the opcode. */
enum {
    OPERAND_READ = 1,
    OPERAND_WRITTEN = 2, /* a register as a whole */
    OPERAND_GENERAL = 4, /* if it is a register, it is no vector */
};

enum {
    FORM_REGISTER_ONLY = 1 << 0,
    FORM_MEMORY_ONLY = 1 << 1,
    FORM_ALIGNED = 1 << 2, /* to the operand's size, also under VEX */
    FORM_UNALIGNED = 1 << 3, /* 16 bytes may have any address, also without VEX */
    FORM_IMM8 = 1 << 4,
    FORM_IS4 = 1 << 5, /* with FORM_IMM8: its upper half names a vector that is read */
    FORM_L0 = 1 << 6, /* L must be 0 */
    FORM_L1 = 1 << 7,
    FORM_SCALAR = 1 << 8, /* L is ignored */
    FORM_W0 = 1 << 9,
    FORM_W1 = 1 << 10,
    FORM_MXCSR = 1 << 11, /* it obeys MXCSR and may set its flags */
    FORM_EFLAGS = 1 << 12, /* it writes all six arithmetic flags */
    FORM_VEX_ONLY = 1 << 13,
    FORM_BYTES_BY_L = 1 << 14, /* L doubles the memory operand */
    FORM_BYTES_BY_W = 1 << 15,
    FORM_DUPLICATES = 1 << 16, /* MOVDDUP: 8 bytes, or 32 */
};

typedef enum {
    VECTOR_REGULAR,
    VECTOR_GATHER, /* the memory operand is one element */
    VECTOR_MASKED_MOVE,
    VECTOR_ZERO, /* VZEROUPPER and VZEROALL, which have no ModRM */
    VECTOR_MXCSR, /* VLDMXCSR and VSTMXCSR */
    VECTOR_MASKMOVDQU,
    VECTOR_STRINGS, /* they also use RAX, RDX, RCX or XMM0 */
    VECTOR_ESTIMATE, /* RCP and RSQRT */
    VECTOR_DOT_PRODUCT,
    VECTOR_FMA,
} VectorKind;

typedef struct VectorForm {
    uint8_t reg, vvvv, rm; /* OPERAND_* */
    uint8_t bytes; /* see vector_memory_bytes() */
    uint32_t flags : 24; /* FORM_* */
    uint32_t kind : 8; /* VectorKind */
} VectorForm;

/* @map is 1 for 0F, 2 for 0F 38, 3 for 0F 3A; @prefix 0 for none, 1 for 66, 2 for F3, 3 for F2. NULL: nothing has this @modrm. */
const VectorForm *vector_form(int map, int prefix, int opcode, int modrm);

/* @vvvv is the number of the register, not its complement. */
static inline bool vector_form_allows(const VectorForm *form, bool l, bool w, int vvvv)
{
    return !(form->flags & ((l ? FORM_L0 : FORM_L1) | (w ? FORM_W0 : FORM_W1))) && (form->vvvv || !vvvv);
}

static inline int vector_memory_bytes(const VectorForm *form, bool l, bool w)
{
    if (l && (form->flags & FORM_DUPLICATES)) {
        return 32;
    }
    return form->bytes << ((l && (form->flags & FORM_BYTES_BY_L)) || (w && (form->flags & FORM_BYTES_BY_W)));
}

#endif
