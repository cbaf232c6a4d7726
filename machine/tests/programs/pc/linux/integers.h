/* Short random programs with integers of all sizes: what one instruction leaves in the host's registers must not mislead the next. */

static uint64_t chance(void)
{
    static uint64_t state = 88172645463325252;
    state ^= state << 13;
    state ^= state >> 7;
    return state ^= state << 17;
}

/* Writes one, of RAX, RCX, RDX, RBX and perhaps the memory around RSI, and returns its end. */
static uint8_t *integer_instruction(uint8_t *at, int with_memory)
{
    /* The opcode and which of its bits are chosen; the same for the middle of ModR/M; bytes of a constant; whether flags are
     * undefined afterwards. */
    static const struct {
        uint16_t opcode, chosen, middle, middle_chosen, constant, undefined;
    } groups[] = {
        {0x00, 0x3b, 0, 3, 0, 0},   /* arithmetic and logic */
        {0x01, 0x3a, 0, 3, 0, 0},
        {0x83, 0, 0, 7, 1, 0},
        {0x84, 3, 0, 3, 0, 0},      /* TEST, XCHG */
        {0x88, 3, 0, 3, 0, 0},      /* MOV */
        {0xf6, 1, 2, 1, 0, 0},      /* NOT, NEG */
        {0xfe, 1, 0, 1, 0, 0},      /* INC, DEC */
        {0xc0, 1, 0, 5, 1, 1},      /* rotations and shifts */
        {0xd2, 1, 0, 5, 0, 1},
        {0xc1, 0, 7, 0, 1, 1},
        {0xf7, 0, 4, 1, 0, 1},      /* multiplications */
        {0x0faf, 0, 0, 3, 0, 1},
        {0x0fb6, 9, 0, 3, 0, 0},    /* MOVZX, MOVSX */
        {0x0f40, 15, 0, 3, 0, 0},   /* CMOVcc */
        {0x0f90, 15, 0, 0, 0, 0},   /* SETcc */
    };
    const __auto_type group = groups[chance() % (sizeof groups / sizeof *groups)];
    const int size = chance() % 8, in_memory = with_memory && chance() % 4 == 0;
    const int middle = group.middle | (chance() & group.middle_chosen);

    if (size < 3) *at++ = size ? 0x48 : 0x66;
    if (group.opcode >> 8) *at++ = group.opcode >> 8;
    *at++ = group.opcode | (chance() & group.chosen);
    *at++ = middle << 3 | (in_memory ? 0x46 : 0xc0 | chance() % 4);
    if (in_memory) *at++ = chance() % 24 - 16;
    if (group.constant) *at++ = chance();
    return group.undefined ? mempcpy(at, "\x39\xc8", 2) : at; /* cmp %ecx, %eax */
}

/* Some rounds of a few instructions, counted in R8 in one of the ways that compilers have. */
static uint8_t *integer_loop(uint8_t *at)
{
    static const char *const ends[] = {
        "\x41\xff\xc8\x75",                 /* dec %r8d; jne */
        "\x49\x83\xe8\x01\x73",             /* sub $1, %r8; jae */
        "\x41\x80\xe8\x02\x7f",             /* sub $2, %r8b; jg */
        "\x49\xd1\xe8\x72",                 /* shr %r8; jc */
        "\x4d\x8d\x40\xff\x45\x85\xc0\x7f", /* lea -1(%r8), %r8; test %r8d, %r8d; jg */
    };
    uint8_t *start = at = mempcpy(at, "\x41\xb8\x07\0\0\0", 6); /* mov $7, %r8d */
    for (int left = chance() % 7; left > 0; left--) at = integer_instruction(at, 0);
    at = (uint8_t *)stpcpy((char *)at, ends[chance() % 5]);
    *at = start - at - 1;
    return at + 1;
}

/* `memory` is where two pages meet. */
static void integers(uint8_t *code, uint8_t *memory)
{
    mixed = 0;
    for (int round = 0; round < 2000; round++) {
        uint8_t *at = code;
        for (int i = 0; i < 24; i++) {
            if (chance() % 16 == 0) at = integer_loop(at);
            if (chance() % 8 == 0) at = mempcpy(at, "\x74\0", 2); /* je: the flags go to another block */
            uint8_t *branch = chance() % 4 == 0 ? at : NULL;
            at = integer_instruction(branch ? at + 2 : at, 1);
            if (branch) branch[0] = 0x70 | chance() % 16, branch[1] = at - branch - 2;
        }
        *at = 0xc3;
        for (int run = 0; run < 6; run++) {
            uint64_t value[4], flags;
            for (int i = 0; i < 4; i++) value[i] = (int64_t)chance() >> 12 * run;
            __asm__ volatile("cmp %0, %1\n call *%5\n pushf\n pop %4"
                             : "+a"(value[0]), "+c"(value[1]), "+d"(value[2]), "+b"(value[3]), "=r"(flags)
                             : "D"(code), "S"(memory)
                             : "r8", "memory", "cc");
            for (int half = 0; half < 2; half++) {
                mix("integers", round, run, half, value + 2 * half, 16, flags & 0x8c5);
                mix("integers", round, run, 2 + half, memory - 16 * half, 16, 0);
            }
        }
    }
    printf("quirk integers %016llx\n", (unsigned long long)mixed);
}
