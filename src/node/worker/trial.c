/*
 * Loads an app that is not deployed yet in a worker of its own, to find out whether this node can
 * run it (node/host/requests/trial.c). That worker has the environment, user, limits and secrets of
 * any other. It gets no requests and can make none, and its faults do not count in the node's
 * health. However the trial ends, the process is killed, so no code of the app can delay the node.
 */
#include "node/worker/internal.h"

#include "base/log.h"
#include "base/msgpack/mp.h"
#include "node/script/api/api.h"

void trial_cancel(struct workers *pool)
{
    struct worker *worker = pool->trial.worker;
    if (worker == NULL) return;
    pool->trial.worker = NULL;
    worker->state = WORKER_DEAD;
    worker_kill(worker);
}

/* The objection may point into the worker's input, so it is reported first. */
static void conclude(struct workers *pool, struct slice objection)
{
    pool->options.tried(pool->options.context, pool->trial.id, objection, (struct slice){0});
    trial_cancel(pool);
}

/* Concludes without an objection. Returns false if `bytes` are not an outline. */
static bool pass(struct workers *pool, struct slice bytes)
{
    struct outline *outline = outline_new(bytes);
    if (outline == NULL) return false;
    pool->options.tried(pool->options.context, pool->trial.id, slice_text(""),
                        outline_report(outline));
    outline_free(outline);
    trial_cancel(pool);
    return true;
}

void trial_tick(struct worker *worker, unsigned ticks_max)
{
    if (++worker->quiet_ticks >= ticks_max)
        conclude(worker->pool, slice_text("api.lua was still loading after api_stall_ms"));
}

static void closed(void *context, const char *why)
{
    (void)why;
    conclude(((struct worker *)context)->pool, slice_text("api.lua has crashed its process"));
}

/* Returns false if the message is not valid. */
static bool receive(struct worker *worker, const struct link_head *head, struct slice body)
{
    switch (head->type) {
    case LINK_GET: return !worker_is_full(worker) && worker_answer_get(worker, body);
    case LINK_LOADED:
    case LINK_FAULT:
        if (head->type == LINK_LOADED && head->number == ERROR_OK) return pass(worker->pool, body);
        conclude(worker->pool, body.size > 0 ? body : slice_text("api.lua raises an error"));
        return true;
    case LINK_LOG: return link_log(LOG_LEVEL_DEBUG, "in a trial: ", body);
    default: return true; /* nothing else may have an effect */
    }
}

static void received(void *context)
{
    struct worker *worker = context;
    struct slice input = net_stream_input(worker->stream), rest = input, body;
    struct link_head head;
    bool valid = true;
    while (valid && worker->state != WORKER_DEAD && link_next(&rest, &head, &body))
        valid = receive(worker, &head, body);
    if (worker->state == WORKER_DEAD) return;
    net_stream_consume(worker->stream, input.size - rest.size);
    if (!valid || head.size > worker->memory_max / 2)
        conclude(worker->pool, slice_text("its worker sent a message that is not valid"));
}

void workers_try(struct workers *pool, uint64_t id, struct slice bundle, struct slice names,
                 struct slice config)
{
    static const struct net_stream_events events = {.received = received, .closed = closed};
    if (pool->stopped) return;
    trial_cancel(pool);
    pool->trial.id = id;

    if (pool->settings->api_workers == 0 || !api_is_needed(bundle, names)) {
        conclude(pool, slice_text(""));
        return;
    }

    struct buffer app = {0};
    link_write_app(&app, bundle, names, config);
    int failure = worker_start(pool, &events, LINK_TRY, buffer_slice(&app), &pool->trial.worker);
    buffer_deinit(&app);
    if (failure != 0) {
        char why[100];
        snprintf(why, sizeof why, "a worker could not be started (%s)", strerror(failure));
        conclude(pool, slice_text(why));
        return;
    }

    pool->trial.worker->state = WORKER_TRIAL;
    net_defer(pool->net, &pool->maintain); /* which starts the ticks */
}
