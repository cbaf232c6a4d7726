/*
 * Unicorn: arm64's instructions for AES, SHA-1 and SHA-256 by those of an x86-64 host (Intel SDM, volume 2). They compute what
 * target/arm/crypto_helper.c does.
 */
#define OPC_AESIMC      (0xdb | P_EXT38 | P_DATA16)
#define OPC_AESENC      (0xdc | P_EXT38 | P_DATA16)
#define OPC_AESENCLAST  (0xdd | P_EXT38 | P_DATA16)
#define OPC_AESDECLAST  (0xdf | P_EXT38 | P_DATA16)
#define OPC_PALIGNR     (0x0f | P_EXT3A | P_DATA16)
#define OPC_SHA1RNDS4   (0xcc | P_EXT3A)
#define OPC_SHA1MSG2    (0xca | P_EXT38)
#define OPC_SHA256RNDS2 (0xcb | P_EXT38)
#define OPC_SHA256MSG1  (0xcc | P_EXT38)
#define OPC_SHA256MSG2  (0xcd | P_EXT38)

/* The guest's operands, and two more. SHA256RNDS2 takes its third one from XMM0. */
enum { VM = TCG_REG_XMM0, VN, VD, VA, VB };

/* The host has the words of a hash in the opposite order. */
static void tcg_out_reverse(TCGContext *s, int vector)
{
    tcg_out_vex_modrm(s, OPC_PSHUFD, vector, 0, vector);
    tcg_out8(s, 0x1b);
}

/* Four rounds; VD is what they leave of its half of the state. */
static void tcg_out_sha256(TCGContext *s, int abcd, int efgh)
{
    tcg_out_vex_modrm(s, OPC_SHUFPS, VA, efgh, abcd); /* ABEF */
    tcg_out8(s, 0x11);
    tcg_out_vex_modrm(s, OPC_SHUFPS, VB, efgh, abcd); /* CDGH */
    tcg_out8(s, 0xbb);
    tcg_out_modrm(s, OPC_SHA256RNDS2, VB, VA);
    tcg_out_vex_modrm(s, OPC_PUNPCKHQDQ, VM, VM, VM);
    tcg_out_modrm(s, OPC_SHA256RNDS2, VA, VB);
    tcg_out_vex_modrm(s, OPC_SHUFPS, VD, VA, VB);
    tcg_out8(s, abcd == VD ? 0xbb : 0x11);
}

/* Four rounds with @function. The host adds their constant itself, which the guest has done already (FIPS 180-4, 4.2.1). */
static void tcg_out_sha1(TCGContext *s, int function)
{
    static const uint32_t constant[] = { 0x5a827999, 0x6ed9eba1, 0x8f1bbcdc };

    tcg_out_dupi_vec(s, TCG_TYPE_V128, (TCGReg)VA, dup_const(MO_32, constant[function]));
    tcg_out_vex_modrm(s, OPC_PSUBD, VM, VM, VA);
    tcg_out_reverse(s, VM);
    tcg_out_vex_modrm(s, OPC_GRP14, 7 /* left by bytes */, VN, VN);
    tcg_out8(s, 12);
    tcg_out_vex_modrm(s, OPC_PADDD, VM, VM, VN);
    tcg_out_reverse(s, VD);
    tcg_out_modrm(s, OPC_SHA1RNDS4, VD, VM);
    tcg_out8(s, function);
    tcg_out_reverse(s, VD);
}

static void tcg_out_crypto(TCGContext *s, TCGCrypto what, intptr_t d, intptr_t n, intptr_t m)
{
    tcg_out_ld_vector(s, TCG_TYPE_V128, (TCGReg)VD, TCG_AREG0, d);
    tcg_out_ld_vector(s, TCG_TYPE_V128, (TCGReg)VN, TCG_AREG0, n);
    if (what < TCG_SHA1C) {
        tcg_out_vex_modrm(s, OPC_PXOR, VM, VM, VM); /* no key */
    } else {
        tcg_out_ld_vector(s, TCG_TYPE_V128, (TCGReg)VM, TCG_AREG0, m);
    }
    switch (what) {
    case TCG_AESE:
    case TCG_AESD:
        tcg_out_vex_modrm(s, OPC_PXOR, VD, VD, VN);
        tcg_out_vex_modrm(s, what == TCG_AESE ? OPC_AESENCLAST : OPC_AESDECLAST, VD, VD, VM);
        break;
    case TCG_AESMC: /* MixColumns alone: what comes before it is undone first */
        tcg_out_vex_modrm(s, OPC_AESDECLAST, VD, VN, VM);
        tcg_out_vex_modrm(s, OPC_AESENC, VD, VD, VM);
        break;
    case TCG_AESIMC:
        tcg_out_vex_modrm(s, OPC_AESIMC, VD, 0, VN);
        break;
    case TCG_SHA1C:
    case TCG_SHA1P:
    case TCG_SHA1M:
        tcg_out_sha1(s, what - TCG_SHA1C);
        break;
    case TCG_SHA1SU0:
        tcg_out_vex_modrm(s, OPC_PALIGNR, VN, VN, VD);
        tcg_out8(s, 8);
        tcg_out_vex_modrm(s, OPC_PXOR, VD, VD, VM);
        tcg_out_vex_modrm(s, OPC_PXOR, VD, VD, VN);
        break;
    case TCG_SHA1H: /* the first word twice, shifted as one, and alone again */
        tcg_out_vex_modrm(s, OPC_PUNPCKLDQ, VD, VN, VN);
        tcg_out_vex_modrm(s, OPC_PSHIFTQ_Ib, 6 /* left */, VD, VD);
        tcg_out8(s, 30);
        tcg_out_vex_modrm(s, OPC_PSHIFTQ_Ib, 2 /* right */, VD, VD);
        tcg_out8(s, 32);
        tcg_out_vex_modrm(s, OPC_MOVQ_VqWq, VD, 0, VD);
        break;
    case TCG_SHA1SU1:
        tcg_out_reverse(s, VD);
        tcg_out_reverse(s, VN);
        tcg_out_modrm(s, OPC_SHA1MSG2, VD, VN);
        tcg_out_reverse(s, VD);
        break;
    case TCG_SHA256H:
        tcg_out_sha256(s, VD, VN);
        break;
    case TCG_SHA256H2:
        tcg_out_sha256(s, VN, VD);
        break;
    case TCG_SHA256SU0:
        tcg_out_modrm(s, OPC_SHA256MSG1, VD, VN);
        break;
    case TCG_SHA256SU1:
        tcg_out_vex_modrm(s, OPC_PALIGNR, VN, VM, VN);
        tcg_out8(s, 4);
        tcg_out_vex_modrm(s, OPC_PADDD, VD, VD, VN);
        tcg_out_modrm(s, OPC_SHA256MSG2, VD, VM);
        break;
    }
    tcg_out_st_vector(s, TCG_TYPE_V128, (TCGReg)VD, TCG_AREG0, d);
}
