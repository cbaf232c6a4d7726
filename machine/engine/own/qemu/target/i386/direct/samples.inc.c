/*
 * Finds hot blocks without a cost to the others. Now and then the counter runs out before its limit, and the block that comes next is a
 * sample. After some samples of the same block, the following ones run one at a time, and their origins note where each one leads.
 * Like any unnecessary stop, that has no effect on the guest.
 */

/* The ticks between samples grow while those find regions, and vary so that they do not fall into step with a loop. */
enum { PERIOD_MIN = 16 << 10, PERIOD_MAX = 128 << 10, JITTER = 251 };
/* A block is followed for so many steps from its third sample on, and begins a region after SAMPLES. */
enum { STEPS_FOLLOWED = 32, SAMPLES_UNFOLLOWED = 2, SAMPLES = 6 };
/* Its samples count while at most so many of PERIOD_MIN lie between them. Regions of colder code would only crowd the host's caches. */
enum { GAP_MAX = 3000 };

/* The counter runs out at the next sample, unless it does so earlier. The next block is entered all the same. */
static void arm_sample(CPUX86State *env)
{
    UcIcount *icount = env_cpu(env)->uc_icount;
    Sampler *sampler = &env->direct->sampler;
    const uint64_t count = uc_icount_count(icount);

    if (sampler->due - count + 2 * PERIOD_MAX > 4 * PERIOD_MAX) { /* the count has begun anew */
        sampler->due = count + (env_cpu(env)->eager ? 0 : PERIOD_MIN / 2);
    }
    if (icount->left > 0) {
        uc_icount_stop_at(icount, count, MIN(icount->end, MAX(sampler->due, count + 1)));
    }
}

/* The block of @origin has led to @distance from its page. */
static void note_way(Origin *origin, int64_t distance)
{
    if (origin->seen == UINT8_MAX) {
        origin->seen /= 2;
        origin->agreed /= 2;
    }
    if (origin->is_indirect && distance != origin->target && 2 * origin->agreed <= origin->seen && distance == (int32_t)distance) {
        origin->target = distance;
        origin->agreed = 0;
        origin->seen = MIN(origin->seen, 4);
    }
    origin->seen++;
    origin->agreed += distance == origin->target;
}

/* @tb is about to run in @page, or its region is. */
static void take_sample(CPUX86State *env, TranslationBlock *tb, uint64_t page)
{
    Sampler *sampler = &env->direct->sampler;
    Origin *origin = tb->origin;
    const bool is_eager = env_cpu(env)->eager;

    if (sampler->steps > 0) {
        if (sampler->last) {
            note_way(sampler->last, page + (tb->pc & ~TARGET_PAGE_MASK) - sampler->last_page);
        }
        if (--sampler->steps == 0 && sampler->first->origin->samples >= (is_eager ? 0 : SAMPLES)) {
            sampler->first->origin->samples = 0;
            begin_region(env, sampler->first, sampler->first_page);
        }
    } else if (origin == NULL || tb->entries[true] != tb->tc.ptr) {
        sampler->period = MIN(sampler->period + PERIOD_MIN, PERIOD_MAX);
    } else {
        sampler->period = PERIOD_MIN;
        origin->samples = sampler->clock - origin->sampled > GAP_MAX ? 1 : origin->samples + 1;
        origin->sampled = sampler->clock;
        if (!resume_region(env, tb) && (origin->samples > SAMPLES_UNFOLLOWED || is_eager)) {
            sampler->steps = STEPS_FOLLOWED;
            sampler->first = tb;
            sampler->first_page = page;
        }
    }
    sampler->clock += sampler->steps ? 0 : sampler->period / PERIOD_MIN;
    sampler->last = origin;
    sampler->last_page = page;
}

/* @tb or its region has found too little in the counter. Returns where it goes on, or NULL if the counter has reached its limit. */
static void *after_run_out(TranslationBlock *tb, CPUX86State *env, Frame *frame, bool is_region)
{
    UcIcount *icount = env_cpu(env)->uc_icount;
    Sampler *sampler = &env->direct->sampler;
    const uint64_t count = uc_icount_count(icount);

    if (icount->leaves || icount->end >= icount->limit || count >= icount->limit) {
        return is_region ? tb->tc.ptr : NULL;
    }
    take_sample(env, tb, frame->page);
    sampler->due = count + (sampler->steps ? 1 : 1 + count * count % JITTER + (env_cpu(env)->eager ? 0 : sampler->period));
    uc_icount_stop_at(icount, count, MIN(icount->limit, sampler->due));
    if (tb->origin && tb->origin->region && (sampler->steps || icount->left < tb->origin->region->ticks)) {
        return tb->tc.ptr;
    }
    return tb->entries[true];
}

static uint64_t run_out(uint64_t block, CPUX86State *env, Frame *frame, Request request)
{
    return (uintptr_t)tcg_running(env->uc->tcg_ctx, after_run_out((TranslationBlock *)block, env, frame, request.word));
}
