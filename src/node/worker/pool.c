/*
 * Keeps the workers running, and reads their messages. The node never waits for a worker, and
 * trusts nothing that a worker sends.
 *
 * Messages and timers only change a worker's state. `maintain` then starts and stops processes, at
 * the end of the event loop iteration.
 */
#include "node/worker/internal.h"

#include "base/log.h"
#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "node/script/api/api.h"
#include "node/server/events.h"
#include "replicated/vm/bundle.h"

#include <sys/wait.h>

/* Stalls are counted in ticks, not by the clock: a suspended machine must not look like a stalled
 * handler. */
#define TICKS           20 /* api_stall_ms is divided into this many ticks */
#define TICKS_STALLED   18 /* so that the client has its response within api_stall_ms */
#define PAUSE_MS        50 /* delays the restart after the second fault in a row */
#define PAUSE_DOUBLINGS 6
#define RELOAD_MS       3000 /* the pause after api.lua has raised an error, whose cause may pass */
#define FAULT_TEXT_MAX  100
#define FINISH_MS       1000 /* for handlers that still wait when the node has stopped */

static struct worker *start(struct workers *pool, const struct buffer *load);

static struct worker *oldest(const struct workers *pool, enum worker_state state)
{
    struct worker *worker = pool->all;
    while (worker != NULL && worker->state != state)
        worker = worker->next;
    return worker;
}

static void maintain_later(struct workers *pool)
{
    net_defer(pool->net, &pool->maintain);
}

/* ---- ending a worker ---- */

/* Writes `what` and the script that the shared page names, in printable ASCII: "stalled in GET
 * /kv/:key". Returns `text`. */
static const char *describe_fault(const struct link_page *page, struct slice what,
                                  char text[FAULT_TEXT_MAX])
{
    char script[sizeof page->script + 1] = "";
    memcpy(script, page->script, sizeof page->script);
    snprintf(text, FAULT_TEXT_MAX, "%.*s%s%s",
             what.size < FAULT_TEXT_MAX ? (int)what.size : FAULT_TEXT_MAX, (const char *)what.data,
             script[0] != 0 ? " in " : "", script);
    for (char *at = text; *at != 0; at++)
        *at = *at >= ' ' && *at <= '~' ? *at : '?';
    return text;
}

static void retire(struct worker *worker)
{
    if (worker->state >= WORKER_RETIRED) return;
    if (worker->pool->candidate == worker) worker->pool->candidate = NULL;
    worker->state = WORKER_RETIRED;
    isolated_drain(worker, worker->pool->settings->stop_timeout_ms);
    dispatch_recall(worker);
    dispatch_interrupt(worker);
    maintain_later(worker->pool);
}

static void pause_over(uv_timer_t *timer)
{
    maintain_later(timer->data);
}

/* Reports a fault to the log, the events and health, and delays the next start. Writes its new id
 * to `id`. */
static void note_fault(struct workers *pool, const char *what, char id[LOG_ID_SIZE])
{
    uint64_t now_ms = net_loop_ms(pool->net);
    if (now_ms - pool->fault_ms > FAULT_MS) pool->faults_in_a_row = 0;
    uint64_t pause_ms =
        pool->faults_in_a_row > 0 ? (uint64_t)PAUSE_MS << (pool->faults_in_a_row - 1) : 0;
    if (pool->faults_in_a_row <= PAUSE_DOUBLINGS) pool->faults_in_a_row++;
    pool->faults++;
    pool->fault_ms = now_ms;
    uv_timer_start(&pool->pause, pause_over, pause_ms, 0);

    log_new_id(id);
    snprintf(pool->fault, sizeof pool->fault, "%.100s (id %s)", what, id);
    log_write(LOG_LEVEL_ERROR, "app", "id %s: a worker %s", id, what);

    struct buffer data = {0};
    struct mp_map map = mp_map_begin(&data);
    mp_put_text(&map, "id", id);
    mp_put_u64(&map, "pause_ms", pause_ms);
    mp_put_text(&map, "reason", what);
    events_note(pool->server, EVENT_WORKER_FAILED, buffer_slice(&data));
    buffer_deinit(&data);
}

/* Handles a worker that has ended before it loaded api.lua. `is_candidate` means that it was the
 * first to try the newest bundle. */
static void start_failed(struct workers *pool, bool is_candidate)
{
    if (is_candidate) server_api_failed(pool->server);
    if (pool->app->api_loading || oldest(pool, WORKER_SERVING) != NULL) return;
    server_set_api_down(pool->server, true);
    dispatch_waiting(pool, ERROR_UNAVAILABLE,
                     "no worker runs api.lua on this node: try again, or use another node");
}

/* Records the fault and retires the worker. `exchange` is the job whose handler is at fault, or
 * 0. The fault of an isolated worker is only reported to its parent, which blames an attempt; the
 * caller must then terminate the worker. */
static void fail_worker(struct worker *worker, const char *what, uint64_t exchange)
{
    if (worker->parent != NULL) {
        isolated_report(worker, UINT64_MAX, what);
        return;
    }
    if (worker->fault[0] == 0) note_fault(worker->pool, what, worker->fault);
    if (worker->state == WORKER_LOADING)
        start_failed(worker->pool, worker->pool->candidate == worker);
    dispatch_fail(worker, exchange);
    retire(worker);
}

/* Kills the worker and its isolated workers, and fails the jobs that it has begun. */
static void terminate(struct worker *worker)
{
    if (worker->state == WORKER_DEAD) return;
    retire(worker);
    worker->state = WORKER_DEAD;
    worker->parent = NULL;
    worker->has_attempts = false;
    for (struct worker *at = worker->pool->all; at != NULL; at = at->next) {
        if (at->parent == worker) terminate(at);
    }
    tasks_ended(worker);
    worker_kill(worker);
    pending_cancel_all(worker->pool->server, &worker->pending);
    dispatch_fail_all(worker);
    maintain_later(worker->pool);
}

static void closed(void *context, const char *why)
{
    (void)why;
    struct worker *worker = context;
    char what[FAULT_TEXT_MAX];
    if (worker->state != WORKER_STOPPING)
        fail_worker(worker, describe_fault(worker->page, slice_text("crashed"), what), 0);
    terminate(worker);
}

static void stop(struct worker *worker)
{
    worker->state = WORKER_STOPPING;
    worker->parent = NULL;
    worker_send(worker, (struct link_head){.type = LINK_STOP}, NOTHING, NOTHING);
}

/* ---- handlers of a worker's messages, which return false for an invalid message ---- */

static int shown(struct slice text)
{
    return text.size < LOG_TEXT_MAX ? (int)text.size : LOG_TEXT_MAX;
}

/* Makes the newest bundle the one that is served, and retires the workers of the previous bundle.
 * Takes ownership of `outline`. */
static void adopt(struct workers *pool, struct outline *outline)
{
    for (struct worker *at = pool->all; at != NULL; at = at->next) {
        if (at != pool->candidate) retire(at);
    }
    buffer_deinit(&pool->good);
    pool->good = pool->newest;
    pool->good_version = pool->newest_version;
    pool->newest = (struct buffer){0};
    pool->candidate = NULL;
    pool->needs_candidate = false;
    server_api_loaded(pool->server, outline);
    log_write(LOG_LEVEL_INFO, "node", "the app is loaded");
}

static bool receive_loaded(struct worker *worker, bool loads, struct slice body)
{
    struct workers *pool = worker->pool;
    bool is_candidate = pool->candidate == worker;
    if (worker->parent != NULL) server_actions_loaded(pool->server, loads);
    if (worker->parent != NULL && !loads) {
        log_write(LOG_LEVEL_ERROR, "app", "%.*s", shown(body), body.data);
        fail_worker(worker, "could not load api.lua", 0);
        terminate(worker);
    }

    if (worker->state != WORKER_LOADING) return worker->state != WORKER_SERVING;
    if (loads) {
        struct outline *outline = is_candidate ? outline_new(body) : NULL;
        if (is_candidate && outline == NULL) return false;
        if (is_candidate) adopt(pool, outline);
        if (!pool->app->api_failed) pool->load_error[0] = 0;
        server_set_api_down(pool->server, false);
        worker->state = WORKER_SERVING;
        worker->quiet_ticks = 0;
        maintain_later(pool);
        return true;
    }

    const struct slice error = utf8_for_message(body, sizeof pool->load_error - 1);
    if (!slice_is(error, pool->load_error))
        log_write(LOG_LEVEL_ERROR, "app", "%.*s: its routes are not served", shown(body),
                  body.data);
    snprintf(pool->load_error, sizeof pool->load_error, "%.*s", SLICE_PRINTF(error));

    if (is_candidate) {
        uv_timer_start(&pool->pause, pause_over, RELOAD_MS, 0);
        server_api_failed(pool->server);
        retire(worker);
    } else {
        fail_worker(worker, "could not load api.lua", 0);
    }
    return true;
}

/* The text is like "stalled | stack traceback: ...". Only the log gets the traceback. */
static bool receive_fault(struct worker *worker, struct slice text)
{
    char what[FAULT_TEXT_MAX];
    const uint8_t *end = memmem(text.data, text.size, " | ", 3);
    if (end == NULL) return false;
    fail_worker(worker,
                describe_fault(worker->page, slice_of(text.data, (size_t)(end - text.data)), what),
                0);
    log_write(LOG_LEVEL_ERROR, "app", "%s%s: %.*s", worker->parent != NULL ? "an action" : "id ",
              worker->fault, shown(text), text.data);
    terminate(worker);
    return true;
}

/* Passes a value between a parent and its isolated worker (isolated.c). If that worker cannot be
 * started, the parent gets an empty message from it. A retired parent cannot start one, because the
 * pool may no longer have its version of the app. */
static void receive_send(struct worker *worker, const struct link_head *head, struct slice body)
{
    struct workers *pool = worker->pool;
    if (worker->parent != NULL) {
        worker_send(worker->parent, (struct link_head){LINK_POST, 0, 0, worker->number}, body,
                    NOTHING);
        return;
    }

    struct worker *child = isolated_find(worker, head->number);
    if (head->number > worker->children) {
        worker->children = head->number;
        child = worker->state == WORKER_SERVING ? start(pool, &pool->good) : NULL;
        if (child == NULL) {
            worker_send(worker, (struct link_head){LINK_POST, 0, 0, head->number}, NOTHING,
                        NOTHING);
            return;
        }

        child->state = WORKER_ISOLATED;
        child->parent = worker;
        child->epoch_index = worker->epoch_index;
        child->number = head->number;
    }

    if (child != NULL)
        worker_send(child, (struct link_head){LINK_POST, 0, head->exchange, 0}, body, NOTHING);
}

static bool receive_post(struct worker *worker, const struct link_head *head, struct slice body)
{
    struct worker *child = isolated_find(worker, head->number);
    switch (head->type - LINK_POST) {
    case API_SEND: receive_send(worker, head, body); return true;
    case API_PROBE:
        if (child != NULL) isolated_report(child, head->exchange, NULL);
        return true;
    case API_KILL:
        if (child == NULL) return true;
        fail_worker(child, "was killed", 0);
        terminate(child);
        return true;
    case API_DISMISS:
        if (child != NULL) stop(child);
        return true;
    case API_HOLD:
        worker->has_attempts = head->number != 0;
        maintain_later(worker->pool);
        return true;
    default: return false;
    }
}

static bool receive(struct worker *worker, const struct link_head *head, struct slice body)
{
    switch (head->type) {
    case LINK_LOADED: return receive_loaded(worker, head->number == ERROR_OK, body);
    case LINK_RESPOND: return dispatch_response(worker, head->exchange, body);
    case LINK_SUBMIT:
    case LINK_RELAY: return dispatch_request(worker, head, body);
    case LINK_WRITE: return dispatch_write(worker, head, body);
    case LINK_OPERATION: dispatch_operation(worker, head, body); return true;
    case LINK_FETCH: dispatch_fetch(worker, head->exchange); return true;
    case LINK_GET: return worker_answer_get(worker, body);
    case LINK_ERROR: return worker_note_error(worker, body);
    case LINK_FAULT: return receive_fault(worker, body);
    case LINK_LEAD: return tasks_ended(worker);
    case LINK_TASKS: return tasks_set_state(worker, body);
    case LINK_ALERT:
    case LINK_LOG:
        if (head->number > LOG_LEVEL_ERROR) return false;
        if (head->type == LINK_ALERT && !server_may_log_failure(worker->pool->server)) return true;
        return link_log((enum log_level)head->number, "", body);
    default: return receive_post(worker, head, body);
    }
}

static void received(void *context)
{
    struct worker *worker = context;
    struct slice input = net_stream_input(worker->stream);
    const struct settings *settings = worker->pool->settings;
    struct slice rest = input, body;
    struct link_head head;
    bool valid = true;

    while (valid && worker->state != WORKER_DEAD && link_next(&rest, &head, &body))
        valid = receive(worker, &head, body);
    if (worker->state == WORKER_DEAD) return;
    net_stream_consume(worker->stream, input.size - rest.size);

    bool reads =
        net_stream_queued(worker->stream) <= settings->client_memory_max + worker->memory_max / 2;
    if (!valid || !reads || head.size > worker->memory_max / 2) {
        fail_worker(worker,
                    reads ? "sent a message that is not valid" : "asked for more than it read", 0);
        terminate(worker);
    }
}

/* ---- keeping the workers running ---- */

/* Starts a worker that is to load `load`. Returns null if that has failed, and a pause has
 * begun. */
static struct worker *start(struct workers *pool, const struct buffer *load)
{
    static const struct net_stream_events events = {.received = received, .closed = closed};
    struct worker *worker = NULL;
    int failure = worker_start(pool, &events, LINK_LOAD, buffer_slice(load), &worker);
    if (failure != 0) {
        char what[100], id[LOG_ID_SIZE];
        snprintf(what, sizeof what, "could not be started (%s)", strerror(failure));
        note_fault(pool, what, id);
        start_failed(pool, load == &pool->newest);
        return NULL;
    }
    worker->version = load == &pool->newest ? pool->newest_version : pool->good_version;
    worker->epoch_index = pool->epoch_index;
    return worker;
}

/* A worker makes progress if it has begun new work, or is idle and reads its messages. A stalled
 * one is interrupted, so that it reports a traceback, and is killed if it does not end. */
static void check_progress(struct worker *worker)
{
    uint64_t heartbeat = worker->page->heartbeat, taken = worker->page->taken;
    bool progresses =
        heartbeat != worker->heartbeat ||
        (heartbeat == 0 && (taken != worker->taken || taken == worker->messages_sent));
    worker->heartbeat = heartbeat;
    worker->taken = taken;
    worker->quiet_ticks = progresses ? 0 : worker->quiet_ticks + 1;

    if (worker->quiet_ticks >= TICKS_STALLED) {
        char what[FAULT_TEXT_MAX];
        fail_worker(worker,
                    describe_fault(worker->page, slice_text("stalled for api_stall_ms"), what),
                    worker->page->running);
        worker->page->stalled = heartbeat;
        kill(worker->pid, LINK_INTERRUPT);
    }

    const struct settings *settings = worker->pool->settings;
    if (worker->fault[0] != 0 || worker->state == WORKER_STOPPING) worker->ending_ticks++;
    if (worker->quiet_ticks >= 2 * TICKS ||
        worker->ending_ticks * settings->api_stall_ms / TICKS > settings->stop_timeout_ms)
        terminate(worker);
}

static void tick(uv_timer_t *timer)
{
    struct workers *pool = timer->data;
    for (struct worker **at = &pool->all, *worker; (worker = *at) != NULL;) {
        if (worker->state == WORKER_TRIAL)
            trial_tick(worker, TICKS_STALLED);
        else if (worker->state != WORKER_DEAD && worker->parent == NULL)
            check_progress(worker);
        dispatch_tick(worker, TICKS);

        /* A worker gets its limits when it starts, so a change of them replaces it. */
        bool has_old_limits = worker->memory_max != pool->settings->api_memory_max ||
                              worker->files_max != pool->settings->api_files_max;
        if (worker->state == WORKER_SERVING && has_old_limits) retire(worker);

        if (worker->state == WORKER_DEAD && worker_reap(worker)) {
            *at = worker->next;
            memory_free(worker);
        } else {
            at = &worker->next;
        }
    }

    if (pool->all != NULL) uv_timer_start(timer, tick, pool->settings->api_stall_ms / TICKS, 0);
}

static uint64_t workers_wanted(const struct workers *pool)
{
    return pool->good.size > 0 ? pool->settings->api_workers : 0;
}

/* Stops the retired workers that have no more work, starts the missing ones, and dispatches the
 * requests and events that were waiting for a worker. */
static void maintain(void *context)
{
    struct workers *pool = context;
    uint64_t count = 0;
    bool paused = uv_is_active((uv_handle_t *)&pool->pause);

    for (struct worker *at = pool->all; at != NULL; at = at->next) {
        /* A worker from before a restore is replaced even if the restored api.lua does not load,
         * because all its commands would be rejected. */
        const bool is_outdated = at->epoch_index < pool->epoch_index && !pool->app->api_loading;
        if (pool->stopped || is_outdated) retire(at);
        count += at->state <= WORKER_SERVING && at != pool->candidate;
        bool is_busy = at->jobs.count > 0 || at->has_attempts;
        if (at->state == WORKER_RETIRED && (!is_busy || (pool->stopped && !paused))) stop(at);
    }

    if (pool->stopped) {
        dispatch_waiting(pool, ERROR_SHUTTING_DOWN, NULL);
        return;
    }

    if (!paused) {
        if (pool->needs_candidate && pool->candidate == NULL)
            pool->candidate = start(pool, &pool->newest);
        if (count < workers_wanted(pool) && start(pool, &pool->good) != NULL) maintain_later(pool);
    }

    if (!uv_is_active((uv_handle_t *)&pool->tick)) uv_timer_start(&pool->tick, tick, 0, 0);
    if (!pool->app->api_loading) dispatch_waiting(pool, ERROR_OK, NULL);
    events_wake(pool->server);
}

void workers_load(struct workers *pool, struct slice names, uint64_t epoch_index)
{
    const struct slice bundle = buffer_slice(&pool->app->bundle);
    pool->epoch_index = epoch_index;
    if (pool->candidate != NULL) terminate(pool->candidate);
    buffer_clear(&pool->newest);
    pool->needs_candidate = false;
    pool->load_error[0] = 0;
    maintain_later(pool);

    if (!api_is_needed(bundle, names)) {
        adopt(pool, NULL);
    } else if (pool->settings->api_workers == 0) {
        log_write(LOG_LEVEL_WARN, "app",
                  "--api-workers is 0, so the app's routes and access rules are not loaded: "
                  "commands and queries need the role admin");
        server_api_failed(pool->server);
    } else {
        pool->newest_version = pool->app->version;
        link_write_app(&pool->newest, bundle, names, buffer_slice(&pool->app->config));
        pool->needs_candidate = true;
        pool->faults_in_a_row = 0;
        uv_timer_stop(&pool->pause);
    }
}

/* The oldest worker gets all events. */
static bool takes_events(void *context)
{
    const struct workers *pool = context;
    const struct worker *worker =
        outline_hears_events(pool->app->outline) ? oldest(pool, WORKER_SERVING) : NULL;
    return worker != NULL && !pool->app->api_loading && !worker_is_full(worker);
}

static void send_event(void *pool, struct slice event)
{
    worker_send(oldest(pool, WORKER_SERVING), (struct link_head){.type = LINK_EVENT}, event,
                NOTHING);
}

static size_t held_bytes(void *context)
{
    return ((const struct workers *)context)->job_bytes.total;
}

struct workers *workers_new(const struct workers_options *options)
{
    struct workers *pool = memory_alloc(sizeof *pool);
    *pool = (struct workers){*options, options->net, options->server, options->settings,
                             .app = server_app(options->server)};
    TAILQ_INIT(&pool->waiting.all);
    pool->maintain = (struct deferred){.run = maintain, .context = pool};
    uv_timer_init(options->loop, &pool->tick);
    uv_timer_init(options->loop, &pool->pause);
    pool->tick.data = pool->pause.data = pool;
    server_set_api(pool->server, &(struct server_api){pool, dispatch_serve, takes_events,
                                                      send_event, held_bytes});
    return pool;
}

void workers_poll(struct workers *pool, uint64_t term)
{
    tasks_set_term(pool, pool->app->api_loading ? 0 : term, oldest(pool, WORKER_SERVING));
}

void workers_drain(struct workers *pool, uint64_t ms)
{
    pool->draining = true;
    for (struct worker *at = pool->all; at != NULL; at = at->next) {
        if (at->has_attempts) isolated_drain(at, ms);
        dispatch_interrupt(at);
    }
}

bool workers_hold(const struct workers *pool)
{
    return pool->must_finish > 0 || isolated_any_held(pool);
}

void workers_stop(struct workers *pool)
{
    pool->stopped = true;
    trial_cancel(pool);
    uv_timer_start(&pool->pause, pause_over, FINISH_MS, 0);
}

void workers_wait(struct workers *pool)
{
    maintain(pool);
    while (oldest(pool, WORKER_RETIRED) != NULL || oldest(pool, WORKER_STOPPING) != NULL)
        uv_run(pool->options.loop, UV_RUN_ONCE);
}

void workers_free(struct workers *pool)
{
    for (struct worker *worker; (worker = pool->all) != NULL; memory_free(worker)) {
        pool->all = worker->next;
        waitpid(worker->pid, NULL, 0);
    }
    net_cancel_deferred(&pool->maintain);
    buffer_deinit(&pool->newest);
    buffer_deinit(&pool->good);
    buffer_deinit(&pool->scratch);
    shares_deinit(&pool->job_count);
    shares_deinit(&pool->job_bytes);
    /* The close callback of `tick` frees the pool. It runs after `pause` has been closed. */
    uv_close((uv_handle_t *)&pool->tick, net_free_data);
    uv_close((uv_handle_t *)&pool->pause, NULL);
}

/* ---- reports ---- */

struct workers_report workers_report(const struct workers *pool)
{
    struct workers_report report = {.requests = pool->waiting.count};
    for (const struct worker *at = pool->all; at != NULL; at = at->next) {
        report.serving += at->state == WORKER_SERVING;
        report.requests += at->jobs.count;
    }
    return report;
}

void workers_limits(const struct workers *pool, struct limits *limits)
{
    struct limit_use *use = &limits->of[LIMIT_WORKER_MEMORY];
    *use = (struct limit_use){.max = pool->settings->api_memory_max / 2};
    for (const struct worker *at = pool->all; at != NULL; at = at->next) {
        uint64_t used = at->state == WORKER_SERVING ? at->page->memory_used : 0;
        if (used > use->used) use->used = used;
    }
}

void workers_write_status(const struct workers *pool, struct mp_map *status)
{
    const struct workers_report report = workers_report(pool);
    bool fault_is_recent = pool->faults > 0 && net_loop_ms(pool->net) - pool->fault_ms <= FAULT_MS;
    if (pool->tasks.state.size > 0)
        mp_write_raw(mp_put(status, "tasks"), buffer_slice(&pool->tasks.state));
    else
        mp_write_array(mp_put(status, "tasks"), 0);
    struct mp_map map = mp_put_map(status, "workers");
    mp_put_boolean(&map, "api_failed", pool->app->api_failed);
    mp_put_optional_text(&map, "fault", fault_is_recent ? pool->fault : NULL);
    mp_put_boolean(&map, "fault_repeats", fault_is_recent && pool->faults_in_a_row > 1);
    mp_put_u64(&map, "faults", pool->faults);
    mp_put_optional_text(&map, "load_error", pool->load_error[0] != 0 ? pool->load_error : NULL);
    mp_put_boolean(&map, "loading", pool->app->api_loading);
    mp_put_u64(&map, "requests", report.requests);
    mp_put_u64(&map, "serving", report.serving);
    mp_put_u64(&map, "wanted", workers_wanted(pool));
}
