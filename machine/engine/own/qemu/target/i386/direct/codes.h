/* The host's opcodes. */

/* An opcode with its map and its prefixes. Those have the order that VEX gives them. */
typedef uint32_t Code;

enum {
    MAP_0F = 0x100, MAP_38 = 0x200, MAP_3A = 0x300, OPCODE = 0x3ff,
    PREFIX_SHIFT = 12, P_66 = 1 << PREFIX_SHIFT, P_F3 = 2 << PREFIX_SHIFT, P_F2 = 3 << PREFIX_SHIFT, PREFIX = P_F2,
    BYTE = 1 << 16, /* registers 4 to 7 are SPL to DIL */
    WORD = 1 << 17, WIDE = 1 << 18, VEX = 1 << 19, YMM = 1 << 20, VVVV_SHIFT = 24,
};

/* The register is the destination, but for STORE. */
enum {
    X_ADD = 0x03, X_OR_TO_BYTE = 0x08, X_OR_BYTE = 0x0a, X_OR = 0x0b, X_AND = 0x23, X_SUB = 0x2b, X_XOR = 0x33, X_CMP = 0x3b,
    X_PUSH = 0x50, X_POP = 0x58, X_MOVSXD = 0x63, X_IMUL_BY = 0x69, X_JCC_SHORT = 0x70, X_GROUP_1_BYTE = 0x80, X_GROUP_1 = 0x81,
    X_GROUP_1_SHORT = 0x83, X_TEST = 0x85, X_XCHG = 0x87, X_STORE_BYTE = 0x88, X_STORE = 0x89, X_LOAD_BYTE = 0x8a, X_LOAD = 0x8b,
    X_LEA = 0x8d, X_NOP = 0x90, X_CQO = 0x99, X_PUSHF = 0x9c, X_POPF = 0x9d, X_SAHF = 0x9e, X_LAHF = 0x9f, X_CONSTANT = 0xb8,
    X_SHIFT = 0xc1, X_RET = 0xc3, X_SET_BYTE = 0xc6, X_SET = 0xc7, X_SHIFT_BYTE_ONCE = 0xd0, X_SHIFT_ONCE = 0xd1, X_SHIFT_BY_CL = 0xd3,
    X_X87_STATE = 0xdd, X_CALL = 0xe8, X_JMP = 0xe9, X_JMP_SHORT = 0xeb, X_GROUP_3_BYTE = 0xf6, X_GROUP_3 = 0xf7, X_GROUP_5 = 0xff,
    X_CMOV = 0x140, X_MMX_LOAD = 0x16f, X_EMMS = 0x177, X_MMX_STORE = 0x17f, X_JCC = 0x180, X_SETCC = 0x190, X_MOVZX_BYTE = 0x1b6,
    X_MOVZX_WORD = 0x1b7, X_MOVSX_WORD = 0x1bf, X_BSWAP = 0x1c8, X_PREFETCH = 0x118,
    X_VLOAD = VEX | 0x110, X_VSTORE = VEX | 0x111, X_VMOVMSK = VEX | 0x150, X_VSQRT = VEX | 0x151, X_VANDN = VEX | 0x155,
    X_VXOR = VEX | 0x157, X_VADD = VEX | 0x158, X_VMUL = VEX | 0x159, X_VCONVERT = VEX | 0x15a, X_VSUB = VEX | 0x15c,
    X_VDIV = VEX | 0x15e, X_VPCMPEQD = VEX | P_66 | 0x176, X_VZEROUPPER = VEX | 0x177, X_VMOVQ = VEX | P_F3 | 0x17e,
    X_VMXCSR = VEX | 0x1ae, X_VSHUFFLE = VEX | 0x1c6, X_VCVTPH2PS = VEX | P_66 | 0x213, X_VBROADCAST = VEX | P_66 | 0x218,
    X_VPMINUD = VEX | P_66 | 0x23b, X_SHIFTX = VEX | 0x2f7, X_VBLEND = VEX | P_66 | 0x30c, X_VINSERT = VEX | P_66 | YMM | 0x318,
    X_VEXTRACT = VEX | P_66 | YMM | 0x319, X_VCVTPS2PH = VEX | P_66 | 0x31d, X_RORX = VEX | P_F2 | 0x3f0,
};

/* What ModRM.reg selects */
enum { DO_ADD, DO_OR, DO_ADC, DO_SBB, DO_AND, DO_SUB, DO_XOR, DO_CMP };
enum { DO_ROL, DO_ROR, DO_RCL, DO_RCR, DO_SHL, DO_SHR, DO_SAL, DO_SAR };
enum { DO_TEST, DO_NOT = 2, DO_NEG, DO_MUL, DO_IMUL, DO_DIV, DO_IDIV };
enum { DO_INC, DO_DEC, DO_CALL, DO_JMP = 4, DO_PUSH = 6 };
enum { DO_PREFETCH_T0 = 1, DO_LDMXCSR = 2, DO_STMXCSR, DO_BT = 4, DO_FRSTOR = 4, DO_FNSAVE = 6 };

enum { IF_O, IF_NO, IF_B, IF_AE, IF_E, IF_NE, IF_BE, IF_A, IF_S, IF_NS, IF_P, IF_NP, IF_L, IF_GE, IF_LE, IF_G };
enum { AH = 4 };
