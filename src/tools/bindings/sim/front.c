/*
 * The front of a simulated node, for the test kit: the server of a real node, and api.lua in this
 * process. It takes the place of worker/. A request is the bytes that a client would send, and
 * arrives over a socket pair, so the server parses, admits and routes it as always. The server's
 * loop runs only within the node's event loop iterations, and never sleeps. Whatever api.lua waits
 * for comes as an event of the simulator, on virtual time.
 *
 * The rest is in lua/moonclave/kit/sim/front.lua, which simulation_tell calls.
 */
#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "tools/bindings/sim/simulation.h"
#include "node/script/api/api.h"
#include "replicated/vm/bundle.h"
#include "replicated/fsm/fsm.h"
#include "node/server/events.h"
#include "node/server/http/exchange.h"
#include "node/server/operations.h"
#include "node/server/pending.h"
#include "tools/sim/internal.h"
#include "node/worker/link.h"

#include <stdlib.h>
#include <sys/socket.h>

/* A limit of processor time, so that an endless loop fails its spec. */
#define HANDLER_TIME_LIMIT_MS 5000
/* The event loop runs until about this many iterations were idle. The closing of a socket needs two
 * to arrive. */
#define QUIET_ROUNDS 3
/* How long attempts may continue after a deploy. This is the default of stop_timeout_ms, because
 * the simulator's own value of that setting is much shorter. */
#define DRAIN_MS 10000
/* Carries the field `interrupt_after` of the spec's request. */
#define INTERRUPT_HEADER "moonclave-interrupt-after"

struct front {
    struct sim_node *node;
    uv_loop_t loop;
    struct net *net;
    struct server *server;
    struct api *api;
    LIST_HEAD(, job) jobs;
    struct pending_list pending; /* the requests of api.lua to the host */
    uint64_t term, running;      /* the term of the tasks, and the exchange that is running */
    bool has_work;               /* The event loop needs to run. */
};

/* An HTTP request that waits for api.lua. */
struct job {
    LIST_ENTRY(job) link;
    struct front *front;
    uint64_t exchange, write_id;
    /* The handler is interrupted when this many further commands have been answered; 0: never. */
    uint64_t commands_left;
    uint64_t last_command; /* the request id of the command after which that happens */
    bool authenticates;
    struct web_connection *connection; /* null: the client has left */
    struct link_request request;
    struct buffer bytes; /* The request borrows from these bytes. */
};

/* The spec's end of a connection. */
struct client {
    struct front *front;
    struct net_stream *stream;
    uint64_t number;
};

static uint64_t tell(struct front *front, const char *what, uint64_t number, struct slice bytes,
                     struct buffer *out)
{
    return simulation_tell(front->node->sim->options.context, front->node->number, what, number,
                           bytes, out);
}

/* Resumes api.lua with this reply after `ms` virtual milliseconds. */
static void resume_after(struct front *front, uint64_t ms, uint64_t request_id,
                         const struct reply *reply)
{
    struct blob *blob = blob_new_empty(1 + reply->body.size);
    blob->data[0] = (uint8_t)reply->code;
    memcpy(blob->data + 1, reply->body.data, reply->body.size);
    world_push_to(front->node, ms * 1000 + 10, EVENT_FRONT, request_id)->data = blob;
}

static void resume(struct front *front, uint64_t number, const struct blob *reply)
{
    front->has_work = true;
    if (reply == NULL)
        api_cancel(front->api, number);
    else
        api_reply(front->api, number,
                  &(struct reply){reply->data[0], .body = slice_from(blob_slice(reply), 1)});
}

/* ---- jobs ---- */

static void job_free(struct job *job)
{
    if (job == NULL) return;
    LIST_REMOVE(job, link);
    buffer_deinit(&job->bytes);
    memory_free(job);
}

/* Returns the job, which the caller answers and frees; or null if its client has left. */
static struct job *job_take(const struct front *front, uint64_t exchange)
{
    struct job *job = pending_remove(front->server, exchange).owner;
    if (job == NULL || job->connection != NULL) return job;
    job_free(job);
    return NULL;
}

/* A handler that has sent a command continues until it returns. Any other may be running now, so it
 * is cancelled later, by an event of the simulator. */
static void job_cancelled(void *context)
{
    struct job *job = context;
    job->connection = NULL;
    if (job->write_id == 0 && pending_find(job->front->server, job->exchange) != NULL) return;
    pending_remove(job->front->server, job->exchange);
    world_push_to(job->front->node, 0, EVENT_FRONT, job->exchange);
    job_free(job);
}

/* The app does not see this header. */
static void take_interrupt_header(struct job *job)
{
    struct link_request *request = &job->request;
    size_t kept = 0;
    for (size_t i = 0; i < request->http.header_count; i++) {
        char count[24];
        if (!slice_is(request->headers[i].name, INTERRUPT_HEADER))
            request->headers[kept++] = request->headers[i];
        else if (slice_to_text(request->headers[i].value, count, sizeof count))
            job->commands_left = strtoull(count, NULL, 10);
    }
    request->http.header_count = kept;
}

static void serve(void *front, struct web_connection *connection, const struct http_request *http,
                  size_t literals, bool authenticates)
{
    struct job *job = memory_alloc(sizeof *job);
    *job = (struct job){.front = front, .connection = connection, .authenticates = authenticates};
    LIST_INSERT_HEAD(&job->front->jobs, job, link);
    job->exchange = web_hold(connection, (struct pending){.owner = job, .cancel = job_cancelled});
    link_write_request(&job->bytes, http);
    buffer_append_slice(&job->bytes, http->body);
    link_read_request(buffer_slice(&job->bytes), &job->request);
    job->request.http.address = slice_text("127.0.0.1");
    take_interrupt_header(job);
    if (authenticates)
        api_authenticate(job->front->api, job->exchange, &job->request.http);
    else
        api_serve(job->front->api, job->exchange, &job->request.http, literals, &(bool){false});
}

/* ---- the ports of api.lua ---- */

/* The server would cache a verdict of api.authenticate for some seconds of real time, so no
 * verdict is marked as current. */
static void respond(void *front, uint64_t exchange, const struct http_response *response)
{
    struct job *job = job_take(front, exchange);
    if (job != NULL && job->authenticates && response->status == 200)
        web_authenticated(job->connection, &job->request.http, response->body, false);
    else if (job != NULL)
        web_send_routed(job->connection, response);
    job_free(job);
}

static void relay(void *context, const struct request *request, const struct http_response *head)
{
    struct front *front = context;
    struct job *job = job_take(front, front->running);
    if (job != NULL) {
        web_add_headers(job->connection, head);
        web_relay_live(job->connection, &job->request.http, request->body);
    }
    job_free(job);
}

static void written(void *context)
{
    const struct job *job = context;
    struct buffer value = {0};
    mp_write_u64(&value, job->exchange);
    resume_after(job->front, 0, job->write_id, &(struct reply){.body = buffer_slice(&value)});
    buffer_deinit(&value);
}

static void write_stream(void *context, uint64_t request_id, const struct http_response *piece,
                         bool is_events)
{
    struct front *front = context;
    const struct pending *pending = pending_find(front->server, front->running);
    struct error error;
    if (pending == NULL) return;
    struct job *job = pending->owner;
    job->write_id = request_id;
    if (job->connection != NULL) {
        if (web_write_stream(job->connection, piece, is_events, written, job, &error) == ERROR_OK)
            return;
        web_fail(job_take(front, job->exchange)->connection, error.code, error.text);
    }
    job_cancelled(job);
}

/* Ends a handler as a crash of its node would. The client gets a timeout. */
static void interrupt(struct front *front, uint64_t exchange)
{
    struct job *job = job_take(front, exchange);
    world_push_to(front->node, 0, EVENT_FRONT, exchange);
    tell(front, "interrupted", 0, slice_text(""), NULL);
    if (job != NULL)
        web_fail(job->connection, ERROR_TIMEOUT, "the test has interrupted the handler");
    job_free(job);
}

static void answered(const struct pending *pending, const struct reply *reply)
{
    struct front *front = pending->owner;
    const struct job *job = LIST_FIRST(&front->jobs);
    while (job != NULL && job->last_command != pending->id)
        job = LIST_NEXT(job, link);
    if (reply->code == ERROR_IDEMPOTENCY_CONFLICT) tell(front, "conflict", 0, reply->body, NULL);
    if (job != NULL && job->write_id == 0)
        interrupt(front, job->exchange);
    else
        resume_after(front, 0, pending->id, reply);
}

/* The simulator's checks know only about the operator actions that the simulator has sent
 * itself. */
static void submit(void *context, uint64_t request_id, const struct request *request)
{
    struct front *front = context;
    if (api_is_request(front->running) && api_is_command(request)) {
        const struct pending *held = pending_find(front->server, front->running);
        if (held == NULL) return; /* It is being cancelled. */
        struct job *job = held->owner;
        if (job->commands_left > 0 && --job->commands_left == 0) job->last_command = request_id;

        /* A client must not be able to stop a handler between two commands by disconnecting. */
        pending_keep(front->server, front->running);
    }

    if (request->kind == REQUEST_ADMIN) {
        tell(front, "admin", 0, request->body, NULL);
        return;
    }

    const uint64_t asked =
        pending_submit(front->server, &front->pending,
                       (struct pending){answered, front, .id = request_id}, request);
    if (request->interruptible && pending_find(front->server, front->running) != NULL)
        pending_set_wait(front->server, front->running, asked);
}

/* As in a worker, sleep(0) takes a millisecond, so that time passes in every loop. */
static void sleep_for(void *front, uint64_t request_id, uint64_t ms)
{
    resume_after(front, ms > 0 ? ms : 1, request_id, &(struct reply){.body = slice_text("\xc0")});
}

static enum error_code fetch(void *front, uint64_t request_id, struct slice options,
                             struct error *error)
{
    (void)error;
    struct buffer body = {0};
    uint64_t ms = tell(front, "fetch", 0, options, &body);
    if (body.size > 0)
        resume_after(front, ms, request_id, &(struct reply){.body = buffer_slice(&body)});
    buffer_deinit(&body);
    return ERROR_OK;
}

static void get_report(void *context, const char *what, struct buffer *out)
{
    struct front *front = context;
    if (slice_is_listed(slice_text(what), "members, config"))
        operation_write_for_script(front->server, slice_text(what), out);
    else
        tell(front, "report", host_wall_ms(front->node->host), slice_text(what), out);
}

static void write_log(void *front, enum log_level level, const char *text)
{
    tell(front, "log", level, slice_text(text), NULL);
}

static void report_tasks(void *front, struct slice rows)
{
    tell(front, "tasks", 0, rows, NULL);
}

static void runs(void *front, uint64_t exchange, const char *name)
{
    (void)name;
    ((struct front *)front)->running = exchange;
}

/* ---- what the server asks besides requests ---- */

static bool takes_events(void *front)
{
    return outline_hears_events(server_app(((struct front *)front)->server)->outline);
}

static void send_event(void *front, struct slice event)
{
    api_event(((struct front *)front)->api, event);
}

static size_t held_bytes(void *front)
{
    (void)front;
    return 0;
}

static bool run_deferred(void *front)
{
    return net_run_deferred(((struct front *)front)->net);
}

/* ---- what the simulator calls ---- */

static struct front *front_open(struct sim_node *node)
{
    const struct simulation *simulation = node->sim->options.context;
    struct front *front = memory_zero(1, sizeof *front);
    struct error error;

    signal(SIGPIPE, SIG_IGN); /* net.h requires this. */
    uv_loop_init(&front->loop);
    front->node = node;
    front->net = net_new(&front->loop, &(struct net_hooks){front, run_deferred, .lean = true});

    const struct server_options options = {
        .loop = &front->loop,
        .net = front->net,
        .fsm = node->machine.fsm,
        .settings = &node->sim->plan.settings,
        .id = node->id.text,
        .secret_file = simulation->secret_file,
        .app_only = true,
    };

    const struct server_api api = {front, serve, takes_events, send_event, held_bytes};
    const struct api_ports ports = {
        .context = front,
        .submit = submit,
        .relay = relay,
        .respond = respond,
        .write = write_stream,
        .get_report = get_report,
        .log = write_log,
        .sleep = sleep_for,
        .runs = runs,
        .fetch = fetch,
        .tasks = report_tasks,
        .memory_max = options.settings->api_memory_max / 2,
        .time_limit_ms = HANDLER_TIME_LIMIT_MS,
        .is_simulated = true,
    };

    front->server = server_new(&options, &(struct server_ports){0});
    server_set_api(front->server, &api);
    front->api = api_new(&ports);
    if (server_start(front->server, node->host, &error))
        tell(front, "failed", 0, slice_text(error.text), NULL);
    return front;
}

static void front_close(struct front *front)
{
    server_close(front->server);
    api_free(front->api);
    net_close(front->net);
    net_drain(front->net);
    server_free(front->server);
    net_free(front->net);
    uv_loop_close(&front->loop);
    memory_free(front);
}

static void front_reply(struct front *front, uint64_t request_id, const struct reply *reply)
{
    front->has_work = true;
    pending_reply(front->server, request_id, reply);
}

static void front_loaded(struct front *front, struct slice bundle, struct slice config)
{
    server_set_app(front->server, bundle, config);
}

static void front_event(struct front *front, enum event_type type, struct slice data)
{
    events_note(front->server, type, data);
}

static void load(struct front *front, const struct server_app *app)
{
    struct buffer outline = {0};
    struct error error;

    server_api_loading(front->server);
    api_lead(front->api, front->term = 0);
    mp_write_u64(&outline, DRAIN_MS);
    api_receive(front->api, 0, 0, buffer_slice(&outline)); /* drains the old app's attempts */
    buffer_clear(&outline);

    if (api_load(front->api, buffer_slice(&app->bundle), buffer_slice(&app->config),
                 fsm_names(front->node->machine.fsm), &error)) {
        server_api_failed(front->server);
        tell(front, "failed", 0, slice_text(error.text), NULL);
        buffer_deinit(&outline);
        return;
    }

    /* As in a worker, long polls must not keep the old app alive after a deploy. */
    for (struct job *job = LIST_FIRST(&front->jobs); job != NULL; job = LIST_NEXT(job, link))
        pending_interrupt(front->server, job->exchange);

    if (api_is_needed(buffer_slice(&app->bundle), fsm_names(front->node->machine.fsm)))
        api_outline(front->api, &outline);
    server_api_loaded(front->server, outline_new(buffer_slice(&outline)));
    buffer_deinit(&outline);
    events_wake(front->server);
}

static bool front_poll(struct front *front)
{
    const struct host *host = front->node->host;
    const uint64_t term = host_ready(host) ? host_fence_term(host) : 0;
    if (server_app(front->server)->load_due) load(front, server_app(front->server));
    const bool has_work = front->has_work || term != front->term || net_has_deferred(front->net);
    if (term != front->term) api_lead(front->api, front->term = term);
    server_poll(front->server, 0);
    for (unsigned quiet = 0; has_work && quiet < QUIET_ROUNDS; quiet++) {
        const uint64_t reads = net_counters(front->net).reads;
        uv_run(&front->loop, UV_RUN_NOWAIT);
        server_poll(front->server, 0);
        if (net_counters(front->net).reads != reads || net_has_deferred(front->net)) quiet = 0;
    }
    front->has_work = false;
    return has_work;
}

const struct sim_front simulation_front = {front_open,  front_close,  front_poll, resume,
                                           front_reply, front_loaded, front_event};

/* ---- the spec's connections ---- */

static void client_received(void *context)
{
    const struct client *client = context;
    tell(client->front, "received", client->number, net_stream_input(client->stream), NULL);
    net_stream_consume(client->stream, net_stream_input(client->stream).size);
}

static void client_closed(void *context, const char *why)
{
    struct client *client = context;
    tell(client->front, "closed", client->number, slice_text(why), NULL);
    memory_free(client);
}

bool simulation_send(struct sim *sim, unsigned node, uint64_t number, struct slice bytes)
{
    static const struct net_stream_events events = {.received = client_received,
                                                    .closed = client_closed};
    struct front *front = sim->nodes[node].front;
    int ends[2];
    if (front == NULL || socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) != 0)
        return false;
    struct client *client = memory_alloc(sizeof *client);
    *client = (struct client){front, net_stream_open(front->net, ends[0]), number};
    net_stream_bind(client->stream, &events, client);
    buffer_append_slice(net_stream_output(client->stream), bytes);
    server_accept(front->server, SERVER_HTTP, net_stream_open(front->net, ends[1]));
    front->has_work = true;
    world_push_to(front->node, 0, EVENT_ITERATION, 0);
    return true;
}
