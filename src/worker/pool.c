/*
 * The node's side of its workers. The node never waits for a worker, and trusts nothing that a worker sends.
 *
 * The node keeps each request for a handler (a job) until it is answered. A worker counts the jobs that it begins on
 * the shared page. When the worker retires or dies, the node closes that count: later jobs go to another worker, and
 * earlier ones never do. So no handler runs twice.
 *
 * Events only change a worker's state. `tend` then starts and stops processes, at the end of the turn.
 */
#include "worker/pool.h"

#include "base/hash.h"
#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "worker/protocol.h"
#include "server/live.h"
#include "script/bundle.h"

#include <inttypes.h>
#include <sys/mman.h>
#include <sys/wait.h>

/* Stalls are counted in ticks, not by the clock: a suspended machine must not blame a handler. */
#define TICKS           20 /* in api_stall_ms */
#define TICKS_STALLED   18 /* so that the client has its answer within api_stall_ms */
#define PAUSE_MS        50 /* after the second fault in a row */
#define PAUSE_DOUBLINGS 6
#define FINISH_MS       1000  /* for handlers that still wait when the node has stopped */
#define FAULT_MS        60000 /* a fault counts for this long: for pauses, and for health */
#define UNFINISHED      "the handler did not finish, but commands that it has sent may have been done: "
#define NOTHING         ((struct slice){0})

struct job {
    struct job *next, **back;
    struct jobs *list;
    struct web_connection *connection;
    uint64_t exchange; /* its ticket */
    uint64_t place;    /* among the jobs of its worker, from 1 */
    uint64_t owner;    /* of its client's sessions and keys */
    size_t size;
    uint8_t request[];
};

struct jobs {
    struct job *first, **end;
    size_t count;
    struct worker *worker; /* null: they wait for one */
};

enum worker_state { LOADING, SERVING, RETIRED /* finishes its jobs */, STOPPING, DEAD /* not yet waited for */ };

struct worker {
    struct worker *next;
    struct node *node;
    enum worker_state state;
    pid_t pid;
    struct net_stream *stream;
    struct link_page *page;
    struct jobs jobs;
    struct ticket_list tickets; /* its requests to the host */
    uint64_t sent, given;       /* messages, and jobs among them */
    uint64_t beat, taken;       /* of the page, at the last tick */
    unsigned quiet, late;       /* ticks without progress; ticks since its fault or LINK_STOP */
    char fault[17];             /* the id in the log and in answers; empty: none */
};

struct workers {
    struct worker *all;      /* oldest first */
    struct worker *trial;    /* loads node->bundle */
    bool untried;            /* it is not known yet whether node->bundle loads */
    struct buffer next, app; /* LINK_LOAD for that bundle, and for the last one that has loaded; empty: none */
    struct jobs waiting;
    size_t job_bytes;
    uv_timer_t tick, pause;
    struct later later;
    uint64_t faults, in_a_row, fault_ms;
    char fault[160];
};

static void send_to(struct worker *worker, struct link_head head, struct slice first, struct slice second)
{
    worker->sent++;
    link_write(net_stream_output(worker->stream), head, first, second);
}

static void tend_later(struct node *node)
{
    node_later(node, &node->workers->later);
}

/* ---- jobs ---- */

static void job_list(struct job *job, struct jobs *list)
{
    job->list = list;
    job->next = NULL;
    job->back = list->count++ > 0 ? list->end : &list->first;
    *job->back = job;
    list->end = &job->next;
}

static void job_unlist(struct job *job)
{
    *job->back = job->next;
    *(job->next != NULL ? &job->next->back : &job->list->end) = job->back;
    job->list->count--;
}

/* Null: the worker has no such job, or not any more. */
static struct job *job_of(const struct worker *worker, uint64_t exchange)
{
    const struct ticket *ticket = tickets_find(worker->node->tickets, exchange);
    struct job *job = ticket != NULL && ticket->kind == TICKET_EXCHANGE ? ticket->owner : NULL;
    return job != NULL && job->list == &worker->jobs ? job : NULL;
}

static void job_forget(struct node *node, struct job *job)
{
    if (job->list->worker != NULL && job->list->worker->state == RETIRED) tend_later(node);
    job_unlist(job);
    node->workers->job_bytes -= job->size;
    tickets_take(node->tickets, job->exchange, &(struct ticket){0});
}

/* Returns the connection, which the caller answers. */
static struct web_connection *job_end(struct node *node, struct job *job)
{
    struct web_connection *connection = job->connection;
    job_forget(node, job);
    memory_free(job);
    return connection;
}

static void job_fail(struct worker *worker, struct job *job)
{
    struct buffer body = {0};
    struct mp_map map = mp_map_begin(&body);
    mp_put_text(&map, "code", error_name(ERROR_INTERNAL));
    if (worker->fault[0] != 0) mp_put_text(&map, "id", worker->fault);
    mp_put_text(&map, "message",
                worker->fault[0] != 0 ? UNFINISHED "find this id in the node's log"
                                      : UNFINISHED "the node has stopped");
    web_reply(job_end(worker->node, job), &(struct reply){.code = ERROR_INTERNAL, .body = buffer_slice(&body)});
    buffer_deinit(&body);
}

static void refuse_waiting(struct node *node, enum error_code code, const char *message)
{
    struct jobs *waiting = &node->workers->waiting;
    struct link_request request;
    while (waiting->first != NULL) {
        link_read_request(slice_of(waiting->first->request, waiting->first->size), &request);
        bool streams = live_is_stream(&request.http);
        live_refuse(job_end(node, waiting->first), streams, 0, code, message);
    }
}

/* Routes and roles may have changed meanwhile, so each request starts over. */
static void dispatch_waiting(struct node *node)
{
    struct jobs *waiting = &node->workers->waiting;
    struct link_request request;
    for (size_t left = waiting->count; left > 0 && waiting->first != NULL; left--) {
        struct job *job = waiting->first;
        job_forget(node, job);
        link_read_request(slice_of(job->request, job->size), &request);
        web_dispatch(job->connection, &request.http);
        memory_free(job);
    }
}

static struct worker *least_busy(const struct workers *workers)
{
    struct worker *best = NULL;
    for (struct worker *at = workers->all; at != NULL; at = at->next) {
        if (at->state != SERVING) continue;
        if (best == NULL || (at->quiet != best->quiet ? at->quiet < best->quiet : at->jobs.count < best->jobs.count))
            best = at;
    }
    return best;
}

static bool is_full(const struct worker *worker)
{
    return net_stream_queued(worker->stream) > worker->node->options->settings.waiting_bytes_max;
}

void workers_serve(struct node *node, struct web_connection *connection, const struct http_request *http,
                   size_t literals)
{
    struct workers *workers = node->workers;
    struct worker *worker = node->api_loading ? NULL : least_busy(workers);
    struct buffer *head = &node->scratch;
    if (workers->job_bytes > node->options->settings.waiting_bytes_max || (worker != NULL && is_full(worker))) {
        live_refuse(connection, live_is_stream(http), 0, ERROR_OVERLOADED,
                    "too much waits for api.lua (waiting_bytes_max): try later");
        return;
    }
    buffer_clear(head);
    link_write_request(head, http);
    struct job *job = memory_alloc(sizeof *job + head->size + http->body.size);
    *job = (struct job){.connection = connection, .size = head->size + http->body.size};
    job->owner = access_owner(http->access);
    memcpy(job->request, head->data, head->size);
    if (http->body.size > 0) memcpy(job->request + head->size, http->body.data, http->body.size);
    job->exchange = web_wait_for(connection, TICKET_EXCHANGE, job);
    workers->job_bytes += job->size;
    job_list(job, worker != NULL ? &worker->jobs : &workers->waiting);
    if (worker == NULL) return;
    job->place = ++worker->given;
    send_to(worker, (struct link_head){LINK_SERVE, 0, job->exchange, literals}, buffer_slice(head), http->body);
}

void workers_cancel(struct node *node, const struct ticket *exchange)
{
    struct job *job = exchange->owner;
    struct worker *worker = job->list->worker;
    if (worker != NULL) send_to(worker, (struct link_head){LINK_CANCEL, 0, job->exchange, 0}, NOTHING, NOTHING);
    job_end(node, job);
}

/* ---- a worker's end ---- */

static void retire(struct worker *worker)
{
    struct workers *workers = worker->node->workers;
    if (worker->state >= RETIRED) return;
    if (workers->trial == worker) workers->trial = NULL;
    worker->state = RETIRED;
    tasks_cancel(worker->node, worker);
    uint64_t begun = atomic_fetch_or(&worker->page->begun, LINK_CLOSED) & ~LINK_CLOSED;
    for (struct job *job = worker->jobs.first, *next; job != NULL; job = next) {
        next = job->next;
        if (job->place <= begun) continue;
        job_unlist(job);
        job_list(job, &workers->waiting);
    }
    tend_later(worker->node);
}

static void pause_over(uv_timer_t *timer)
{
    tend_later(timer->data);
}

/* Tells the log, the events and health, and delays the next start. */
static void note_fault(struct node *node, const char *what, char id[17])
{
    struct workers *workers = node->workers;
    uint64_t now_ms = net_turn_ms(node->net), unique[] = {uv_hrtime(), net_wall_ms()};
    if (now_ms - workers->fault_ms > FAULT_MS) workers->in_a_row = 0;
    uint64_t pause_ms = workers->in_a_row > 0 ? (uint64_t)PAUSE_MS << (workers->in_a_row - 1) : 0;
    if (workers->in_a_row <= PAUSE_DOUBLINGS) workers->in_a_row++;
    workers->faults++;
    workers->fault_ms = now_ms;
    uv_timer_start(&workers->pause, pause_over, pause_ms, 0);
    snprintf(id, 17, "%016" PRIx64, hash_bytes(unique, sizeof unique));
    snprintf(workers->fault, sizeof workers->fault, "%.100s (id %s)", what, id);
    log_write(LOG_LEVEL_ERROR, "app", "id %s: a worker %s", id, what);
    struct buffer data = {0};
    struct mp_map map = mp_map_begin(&data);
    mp_put_text(&map, "id", id);
    mp_put_u64(&map, "pause_ms", pause_ms);
    mp_put_text(&map, "reason", what);
    events_note(node, EVENT_WORKER_FAILED, buffer_slice(&data));
    buffer_deinit(&data);
}

static void loading_ends(struct node *node, bool failed)
{
    node->api_loading = false;
    node->api_tried = true;
    node->api_failed = failed;
    client_resume_all(node);
    tend_later(node);
}

static void start_failed(struct node *node, bool trial)
{
    if (trial) loading_ends(node, true);
    if (!node->api_loading && least_busy(node->workers) == NULL)
        refuse_waiting(node, ERROR_UNAVAILABLE, "no worker runs api.lua on this node: try again, or use another node");
}

/* `exchange`: the one whose handler is at fault. */
static void blame(struct worker *worker, const char *what, uint64_t exchange)
{
    struct job *job = job_of(worker, exchange);
    if (worker->fault[0] == 0) note_fault(worker->node, what, worker->fault);
    if (worker->state == LOADING) start_failed(worker->node, worker->node->workers->trial == worker);
    if (job != NULL) job_fail(worker, job);
    retire(worker);
}

static void bury(struct worker *worker)
{
    if (worker->state == DEAD) return;
    retire(worker);
    worker->state = DEAD;
    tasks_ended(worker->node, worker);
    kill(-worker->pid, SIGKILL);
    kill(worker->pid, SIGKILL); /* it may have left its group */
    cancel_all(worker->node, &worker->tickets);
    while (worker->jobs.first != NULL) job_fail(worker, worker->jobs.first);
    net_stream_close(worker->stream);
    munmap(worker->page, sizeof *worker->page);
    tend_later(worker->node);
}

static void closed(void *context, const char *why)
{
    (void)why;
    struct worker *worker = context;
    char what[LINK_FAULT_MAX];
    if (worker->state != STOPPING) blame(worker, link_describe_fault(worker->page, slice_text("crashed"), what), 0);
    bury(worker);
}

/* ---- a worker's messages: false means that one is not valid ---- */

static int shown(struct slice text)
{
    return text.size < LOG_TEXT_MAX ? (int)text.size : LOG_TEXT_MAX;
}

/* The app of node->bundle replaces the last one. Takes the outline. */
static void adopt(struct node *node, struct outline *outline)
{
    struct workers *workers = node->workers;
    for (struct worker *at = workers->all; at != NULL; at = at->next) {
        if (at != workers->trial) retire(at);
    }
    outline_free(node->outline);
    node->outline = outline;
    buffer_clear(&node->openapi);
    buffer_deinit(&workers->app);
    workers->app = workers->next;
    workers->next = (struct buffer){0};
    workers->trial = NULL;
    workers->untried = false;
    loading_ends(node, false);
    log_write(LOG_LEVEL_INFO, "app", "the app is loaded");
}

static bool hear_loaded(struct worker *worker, bool loads, struct slice body)
{
    struct node *node = worker->node;
    bool trial = node->workers->trial == worker;
    if (worker->state != LOADING) return worker->state != SERVING;
    if (loads) {
        struct outline *outline = trial ? outline_new(body) : NULL;
        if (trial && outline == NULL) return false;
        if (trial) adopt(node, outline);
        worker->state = SERVING;
        worker->quiet = 0;
        tend_later(node);
        return true;
    }
    log_write(LOG_LEVEL_ERROR, "app", "%.*s: its routes are not served%s", shown(body), body.data,
              trial && node->api_tried ? "; those of the last app are, until a restart" : "");
    if (trial) {
        node->workers->untried = false;
        loading_ends(node, true);
        retire(worker);
    } else {
        blame(worker, "could not load api.lua", 0);
    }
    return true;
}

void workers_reply(void *worker, uint64_t ticket, const struct reply *reply)
{
    struct reply head = *reply;
    head.body = NOTHING;
    send_to(worker, (struct link_head){LINK_REPLY, 0, 0, ticket}, slice_of(&head, sizeof head), reply->body);
}

static void refuse(struct worker *worker, uint64_t ticket, enum error_code code, const char *message)
{
    struct buffer body = {0};
    reply_write_error(&body, code, message);
    workers_reply(worker, ticket, &(struct reply){.code = code, .body = buffer_slice(&body)});
    buffer_deinit(&body);
}

static bool hear_request(struct worker *worker, const struct link_head *head, struct slice body)
{
    static const struct error no_client = {ERROR_FORBIDDEN, "cluster.admin needs the role of a waiting client"};
    struct node *node = worker->node;
    struct job *job = job_of(worker, head->exchange);
    struct request request;
    struct slice name;
    struct error error;
    if (!link_read_submit(body, &request, &name)) return false;
    bool for_client = request.provenance.owner != OWNER_APP;
    if (for_client && job != NULL && request.provenance.owner != job->owner) return false;
    if (node->stopped) { /* the host answers nothing any more */
        if (head->type != LINK_RELAY) refuse(worker, head->number, ERROR_SHUTTING_DOWN, NULL);
        if (head->type == LINK_RELAY && job != NULL) web_fail(job_end(node, job), 0, NULL, ERROR_SHUTTING_DOWN, NULL);
    } else if (head->type == LINK_RELAY) {
        if (request.kind != REQUEST_COMMAND && request.kind != REQUEST_KEYED) return false;
        if (job != NULL) host_submit(node->host, web_wait(job_end(node, job), TICKET_RELAY), &request);
    } else if (for_client && job == NULL) {
        refuse(worker, head->number, ERROR_FORBIDDEN, "a client's key or session can be used only while it waits");
    } else if (request.kind != REQUEST_ADMIN || (job != NULL && !web_may_order(job->connection, name, &error))) {
        struct ticket ticket = {.kind = TICKET_CONTROL, .owner = worker, .id = head->number};
        host_submit(node->host, tickets_add(node->tickets, ticket, &worker->tickets), &request);
    } else {
        if (job == NULL) error = no_client;
        refuse(worker, head->number, error.code, error.text);
    }
    return true;
}

static bool hear_response(struct worker *worker, uint64_t exchange, struct slice body)
{
    struct link_response response;
    struct job *job = job_of(worker, exchange);
    if (!link_read_response(body, &response)) return false;
    if (job != NULL) web_send_routed(job_end(worker->node, job), &response.http);
    return true;
}

static bool hear_tell(struct worker *worker, struct slice what)
{
    const struct operation *operation = operation_of_method(what, &(struct slice){0});
    struct buffer value = {0};
    if (operation == NULL || operation->does != OPERATION_TELLS || operation->role > ROLE_READ) return false;
    operation->tell(worker->node, &value);
    send_to(worker, (struct link_head){.type = LINK_TOLD}, buffer_slice(&value), NOTHING);
    buffer_deinit(&value);
    return true;
}

/* "stalled | stack traceback: ...": only the log gets the traceback. */
static bool hear_fault(struct worker *worker, struct slice text)
{
    char what[LINK_FAULT_MAX];
    const uint8_t *end = memmem(text.data, text.size, " | ", 3);
    if (end == NULL) return false;
    blame(worker, link_describe_fault(worker->page, slice_of(text.data, (size_t)(end - text.data)), what), 0);
    log_write(LOG_LEVEL_ERROR, "app", "id %s: %.*s", worker->fault, shown(text), text.data);
    bury(worker);
    return true;
}

static bool hear(struct worker *worker, const struct link_head *head, struct slice body)
{
    switch (head->type) {
    case LINK_LOADED: return hear_loaded(worker, head->number == ERROR_OK, body);
    case LINK_RESPOND: return hear_response(worker, head->exchange, body);
    case LINK_SUBMIT:
    case LINK_RELAY: return hear_request(worker, head, body);
    case LINK_TELL: return hear_tell(worker, body);
    case LINK_FAULT: return hear_fault(worker, body);
    case LINK_LEAD: return tasks_ended(worker->node, worker);
    case LINK_TASKS: return tasks_told(worker->node, worker, body);
    case LINK_LOG:
        if (head->number > LOG_LEVEL_ERROR) return false;
        log_write((enum log_level)head->number, "app", "%.*s", shown(body), body.data);
        return true;
    default: return false;
    }
}

/* Returns the size of the whole messages. The worker may be dead afterwards. */
static size_t hear_all(struct worker *worker, struct slice input)
{
    const struct settings *settings = &worker->node->options->settings;
    struct slice rest = input, body;
    struct link_head head;
    bool valid = true;
    while (valid && worker->state != DEAD && link_next(&rest, &head, &body)) valid = hear(worker, &head, body);
    if (worker->state == DEAD) return input.size;
    bool reads = net_stream_queued(worker->stream) <= settings->waiting_bytes_max + settings->api_memory_max / 2;
    if (!valid || !reads || head.size > settings->api_memory_max / 2) {
        blame(worker, reads ? "sent a message that is not valid" : "asked for more than it read", 0);
        bury(worker);
    }
    return input.size - rest.size;
}

static void received(void *context)
{
    struct worker *worker = context;
    size_t size = hear_all(worker, net_stream_input(worker->stream));
    net_stream_consume(worker->stream, size);
}

/* ---- keeping them running ---- */

/* Null: a pause has begun. */
static struct worker *start(struct node *node, const struct buffer *load)
{
    static const struct net_stream_events events = {.received = received, .closed = closed};
    struct worker *worker = memory_zero(1, sizeof *worker), **last = &node->workers->all;
    int socket, failure = worker_spawn(&worker->pid, &socket, &worker->page);
    if (failure != 0) {
        char what[100];
        snprintf(what, sizeof what, "could not be started (%s)", strerror(failure));
        note_fault(node, what, worker->fault);
        start_failed(node, load == &node->workers->next);
        memory_free(worker);
        return NULL;
    }
    worker->node = node;
    worker->jobs.worker = worker;
    worker->stream = net_stream_open(node->net, socket);
    net_stream_bind(worker->stream, &events, worker);
    send_to(worker, (struct link_head){.type = LINK_LOAD}, buffer_slice(load), NOTHING);
    while (*last != NULL) last = &(*last)->next;
    return *last = worker;
}

static void watch(struct worker *worker)
{
    uint64_t beat = worker->page->beat, taken = worker->page->taken;
    bool moves = beat != worker->beat || (beat == 0 && (taken != worker->taken || taken == worker->sent));
    worker->beat = beat;
    worker->taken = taken;
    worker->quiet = moves ? 0 : worker->quiet + 1;
    if (worker->quiet >= TICKS_STALLED) {
        char what[LINK_FAULT_MAX];
        blame(worker, link_describe_fault(worker->page, slice_text("stalled for api_stall_ms"), what),
              worker->page->running);
        worker->page->stalled = beat;
        kill(worker->pid, LINK_INTERRUPT);
    }
    const struct settings *settings = &worker->node->options->settings;
    if (worker->fault[0] != 0 || worker->state == STOPPING) worker->late++;
    if (worker->quiet >= 2 * TICKS || worker->late * settings->api_stall_ms / TICKS > settings->stop_timeout_ms)
        bury(worker);
}

static void tick(uv_timer_t *timer)
{
    struct node *node = timer->data;
    for (struct worker **at = &node->workers->all, *worker; (worker = *at) != NULL;) {
        if (worker->state != DEAD) watch(worker);
        if (worker->state == DEAD && worker_reap(worker->pid, worker->fault)) {
            *at = worker->next;
            memory_free(worker);
        } else {
            at = &worker->next;
        }
    }
    if (node->workers->all != NULL) uv_timer_start(timer, tick, node->options->settings.api_stall_ms / TICKS, 0);
}

static void tend(void *context)
{
    struct node *node = context;
    struct workers *workers = node->workers;
    uint64_t count = 0;
    bool pauses = uv_is_active((uv_handle_t *)&workers->pause);
    for (struct worker *at = workers->all; at != NULL; at = at->next) {
        if (node->stopped) retire(at);
        count += at->state <= SERVING && at != workers->trial;
        if (at->state != RETIRED || (at->jobs.count > 0 && (!node->stopped || pauses))) continue;
        at->state = STOPPING;
        send_to(at, (struct link_head){.type = LINK_STOP}, NOTHING, NOTHING);
    }
    if (node->stopped) {
        refuse_waiting(node, ERROR_SHUTTING_DOWN, NULL);
        return;
    }
    if (!pauses) {
        if (workers->untried && workers->trial == NULL) workers->trial = start(node, &workers->next);
        if (count < workers_report(node).wanted && start(node, &workers->app) != NULL) tend_later(node);
    }
    if (!uv_is_active((uv_handle_t *)&workers->tick)) uv_timer_start(&workers->tick, tick, 0, 0);
    if (!node->api_loading) dispatch_waiting(node);
    events_wake(node);
}

void workers_load(struct node *node)
{
    struct workers *workers = node->workers;
    const struct node_options *options = node->options;
    const struct link_setup setup = {options->settings.api_memory_max,
                                     options->settings.api_files_max,
                                     node->bundle.size,
                                     fsm_names(node->fsm).size,
                                     node->api_user,
                                     node->api_group};
    if (workers->trial != NULL) bury(workers->trial);
    buffer_clear(&workers->next);
    if (!bundle_file(buffer_slice(&node->bundle), "api.lua", &(struct slice){0})) {
        adopt(node, NULL);
    } else if (options->settings.api_workers == 0) {
        log_write(LOG_LEVEL_WARN, "app",
                  "--api-workers is 0, so api.lua does not load: its routes are not served, and "
                  "commands and queries need the role admin");
        loading_ends(node, true);
    } else {
        buffer_append(&workers->next, &setup, sizeof setup);
        buffer_append_slice(&workers->next, buffer_slice(&node->bundle));
        buffer_append_slice(&workers->next, fsm_names(node->fsm));
        buffer_append_slice(&workers->next, buffer_slice(&node->config));
        node->api_loading = workers->untried = true;
        workers->in_a_row = 0;
        uv_timer_stop(&workers->pause);
        tend_later(node);
    }
}

void workers_open(struct node *node)
{
    struct workers *workers = node->workers = memory_zero(1, sizeof *workers);
    workers->later = (struct later){.run = tend, .context = node};
    uv_timer_init(&node->loop, &workers->tick);
    uv_timer_init(&node->loop, &workers->pause);
    workers->tick.data = workers->pause.data = node;
}

static struct worker *oldest(const struct node *node, enum worker_state state)
{
    struct worker *worker = node->workers->all;
    while (worker != NULL && worker->state != state) worker = worker->next;
    return worker;
}

void workers_stop(struct node *node)
{
    uv_timer_start(&node->workers->pause, pause_over, FINISH_MS, 0);
    tend(node);
    while (oldest(node, RETIRED) != NULL || oldest(node, STOPPING) != NULL) uv_run(&node->loop, UV_RUN_ONCE);
}

void workers_close(struct node *node)
{
    struct workers *workers = node->workers;
    for (struct worker *worker; (worker = workers->all) != NULL; memory_free(worker)) {
        workers->all = worker->next;
        waitpid(worker->pid, NULL, 0);
    }
    node_forget_later(node, &workers->later);
    outline_free(node->outline);
    buffer_deinit(&workers->next);
    buffer_deinit(&workers->app);
    workers->tick.data = workers;
    uv_close((uv_handle_t *)&workers->tick, net_free_data); /* libuv finishes the handle that was closed first last */
    uv_close((uv_handle_t *)&workers->pause, NULL);
    node->outline = NULL;
    node->workers = NULL;
}

/* ---- for others ---- */

struct worker *workers_first(const struct node *node)
{
    return oldest(node, SERVING);
}

void worker_lead(struct worker *worker, raft_term term)
{
    send_to(worker, (struct link_head){.type = LINK_LEAD, .number = term}, NOTHING, NOTHING);
}

bool workers_listen(const struct node *node)
{
    const struct worker *worker = outline_hears_events(node->outline) ? oldest(node, SERVING) : NULL;
    return worker != NULL && !node->api_loading && !is_full(worker);
}

void workers_event(struct node *node, struct slice event)
{
    send_to(oldest(node, SERVING), (struct link_head){.type = LINK_EVENT}, event, NOTHING);
}

struct workers_report workers_report(const struct node *node)
{
    const struct workers *workers = node->workers;
    struct workers_report report = {.faults = workers->faults, .requests = workers->waiting.count};
    if (workers->app.size > 0) report.wanted = node->options->settings.api_workers;
    if (workers->faults > 0 && net_turn_ms(node->net) - workers->fault_ms <= FAULT_MS) report.fault = workers->fault;
    for (const struct worker *at = workers->all; at != NULL; at = at->next) {
        report.serving += at->state == SERVING;
        report.requests += at->jobs.count;
    }
    return report;
}
