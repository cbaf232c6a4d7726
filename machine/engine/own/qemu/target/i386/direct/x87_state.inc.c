/*
 * The guest's x87 lives in the host's while direct blocks use it, and as long as it masks all exceptions. Moving it takes as long as
 * several instructions in software, so it stays there across services and portable code. None of that uses the host's x87, and whatever
 * needs the guest's calls direct_release_x87().
 */

enum {
    X87_MASKS = 0x3f, X87_PENDING = 0x8080, X87_TOP = 0x3800,
    X87_NOP = 0x1d0, /* it only waits, as FWAIT does */
    /* So many instructions run in software first. Otherwise a loop with a portable one would move the state in each round. */
    X87_STEPS = 8,
};

/* What FNSAVE stores. */
typedef struct X87Image {
    uint32_t control, status, tags, pointers[4];
    struct QEMU_PACKED { uint64_t low; uint16_t high; } stack[8];
} X87Image;

static void to_image(const CPUX86State *env, X87Image *image)
{
    *image = (X87Image){ env->fpuc, env->fpus | env->fpstt << 11 };
    for (int i = 0; i < 8; i++) {
        image->tags |= (env->fptags[i] ? 3 : 0) << 2 * i;
        image->stack[i].low = ST(i).low;
        image->stack[i].high = ST(i).high;
    }
}

static void from_image(CPUX86State *env, const X87Image *image)
{
    env->fpuc = image->control;
    env->fpus = image->status & ~X87_TOP;
    env->fpstt = image->status >> 11 & 7;
    for (int i = 0; i < 8; i++) {
        env->fptags[i] = (image->tags >> 2 * i & 3) == 3;
        ST(i).low = image->stack[i].low;
        ST(i).high = image->stack[i].high;
    }
}

void direct_release_x87(CPUX86State *env)
{
    Direct *direct = env->direct;
    X87Image image;

    if (direct == NULL) {
        return;
    }
    if (direct->x87 == X87_GUESTS) {
        asm volatile("fnsave %0" : "=m"(image));
        from_image(env, &image);
    } else if (direct->x87 != X87_NOTHING) {
        asm volatile("emms");
    }
    direct->x87 = X87_NOTHING;
    direct->x87_steps = 0;
}

/* An older state may have words that no instruction gives. */
static bool fits_host(const CPUX86State *env)
{
    return (env->fpuc & ~0x1f00) == (0x40 | X87_MASKS) && !(env->fpus & (X87_PENDING | X87_TOP));
}

/* One instruction in software. */
static uint64_t step_x87(uint64_t address, CPUX86State *env, Frame *frame, Request request)
{
    Direct *direct = env->direct;
    const int steps = direct->x87 == X87_GUESTS ? X87_STEPS : MIN(direct->x87_steps + 1, X87_STEPS);
    X87Image image;

    publish(env, frame);
    direct_release_x87(env);
    x87_execute(env, request.x87, address, NULL, return_address(env, request));
    frame->overflow = (env->cc_src & CC_O) != 0;
    frame->flags = env->cc_src;
    direct->x87_steps = steps;
    if (steps == X87_STEPS && fits_host(env)) {
        to_image(env, &image);
        asm volatile("frstor %0" : : "m"(image));
        direct->x87 = X87_GUESTS;
    }
    return resume(env, frame, 0);
}

/* The guest's registers of MMX stay in memory, and the host's are scratch. */
static uint64_t begin_mmx(uint64_t t, CPUX86State *env, Frame *frame, Request request)
{
    publish(env, frame);
    direct_release_x87(env);
    x87_execute(env, X87_NOP, 0, NULL, return_address(env, request));
    env->direct->x87 = env->fpus & X87_PENDING ? X87_LEFTOVERS : X87_MMX;
    return resume(env, frame, 0);
}
