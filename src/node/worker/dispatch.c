/*
 * HTTP requests for the handlers of api.lua, and the requests that handlers make to the host.
 *
 * The node keeps each request for a handler (a job) until it is answered. A worker counts the jobs
 * that it begins on the shared page. When the worker retires or dies, the node closes that count:
 * later jobs go to another worker, and earlier ones never do. So no handler runs twice.
 *
 * A handler is cancelled when its client leaves, unless it has sent a command. Its job then
 * continues without a connection, so that no client can stop a handler between two commands.
 *
 * For the same reason, a deploy ends a handler only before its first command is applied. Until then
 * its calls have the app_index of its route, and another app must admit the route again
 * (node/host/requests/app_rules.c).
 *
 * A request that needs api.authenticate waits if that is already running for the same credentials.
 * When the run ends, however it ends, the request is routed again. It then finds the verdict in the
 * server's cache, or gets a run of its own. So it never gets a verdict that the cache would not
 * have given it. The wait also ends when the run sends an HTTP request: that request may be for
 * this node, and would then wait for the run that is waiting for it.
 *
 * Routing a request may decode its body, which takes milliseconds. So a request that has waited is
 * routed in a turn of its connection (node/net/net.h).
 */
#include "node/worker/internal.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "node/script/api/api.h"
#include "node/server/http/exchange.h"

#define REPLACED "the stream's worker is being replaced: connect again"
#define UNFINISHED \
    "the handler did not finish, but commands that it has sent may have been applied: "
/* A handler may outlast its client by this many times api_stall_ms. */
#define ORPHAN_STALLS 60

struct job {
    TAILQ_ENTRY(job) link;
    struct jobs *list;
    struct workers *pool;
    struct web_connection *connection; /* null: the client has left */
    uint64_t exchange;                 /* its request id */
    uint64_t number;                   /* among the jobs of its worker, from 1 */
    uint64_t owner;                    /* of its client's sessions and idempotency keys */
    uint64_t client;                   /* the client against whose shares it counts, or 0 */
    uint64_t app_index;                /* for its handler's calls; 0: they need no admission */
    uint64_t write_id;  /* the request id of its last LINK_WRITE; 0: its response is not a stream */
    bool authenticates; /* it runs api.authenticate, after which the request is routed */
    bool must_finish;   /* its handler has sent a command, and has not returned a stream */
    unsigned ticks;     /* since it began to authenticate, or since its client left */
    /* If other requests may wait for its run of api.authenticate: its web_sharing_key, its place in
     * the pool's `runs`, and those requests. Otherwise the key is 0. */
    uint64_t sharing_key;
    LIST_ENTRY(job) run_link;
    struct jobs sharers;
    struct deferred turn; /* routes the request again, while the job is in the pool's `waiting` */
    /* The verdict of api.authenticate, if it waits for that turn, and the app's `outlines` that it
     * is current for, or 0. */
    struct buffer verdict;
    uint64_t verdict_outline;
    char log_id[LOG_ID_SIZE];
    size_t size;
    uint8_t request[]; /* the body of its LINK_SERVE */
};

/* ---- jobs ---- */

static void job_list(struct job *job, struct jobs *list)
{
    job->list = list;
    TAILQ_INSERT_TAIL(&list->all, job, link);
    list->count++;
}

static void job_unlist(struct job *job)
{
    TAILQ_REMOVE(&job->list->all, job, link);
    job->list->count--;
}

static void job_set_must_finish(struct job *job, bool must_finish)
{
    job->pool->must_finish = job->pool->must_finish - job->must_finish + must_finish;
    job->must_finish = must_finish;
}

/* Returns the job that runs api.authenticate for this key, or null. */
static struct job *run_find(const struct workers *pool, uint64_t key)
{
    struct job *run = LIST_FIRST(&pool->runs[key % RUN_LISTS]);
    while (run != NULL && run->sharing_key != key)
        run = LIST_NEXT(run, run_link);
    return run;
}

static void run_begin(struct job *run, uint64_t key)
{
    run->sharing_key = key;
    TAILQ_INIT(&run->sharers.all);
    LIST_INSERT_HEAD(&run->pool->runs[key % RUN_LISTS], run, run_link);
}

/* Has the requests that wait for the job routed again. If its run was abandoned instead of reaching
 * an outcome, they can share the next one. */
static void run_end(struct job *run, bool is_abandoned)
{
    if (run->sharing_key == 0) return;
    if (run->sharers.count > 0) net_defer(run->pool->net, &run->pool->maintain);
    while (run->sharers.count > 0) {
        struct job *job = TAILQ_FIRST(&run->sharers.all);
        if (!is_abandoned) web_note_shared_run(job->connection, run->sharing_key);
        job_unlist(job);
        job_list(job, &run->pool->waiting);
    }
    LIST_REMOVE(run, run_link);
    run->sharing_key = 0;
}

/* Removes the job from the pool, but does not free it. */
static void job_detach(struct job *job)
{
    struct workers *pool = job->pool;
    if (job->list->worker != NULL && job->list->worker->state == WORKER_RETIRED)
        net_defer(pool->net, &pool->maintain);
    run_end(job, false);
    net_cancel_deferred(&job->turn);
    buffer_deinit(&job->verdict);
    job_unlist(job);
    job_set_must_finish(job, false);
    shares_remove(&pool->job_count, job->client, 1);
    shares_remove(&pool->job_bytes, job->client, job->size);
    pending_remove(pool->server, job->exchange);
}

/* Frees the job, and returns its connection, which the caller answers. */
static struct web_connection *job_end(struct job *job)
{
    struct web_connection *connection = job->connection;
    job_detach(job);
    memory_free(job);
    return connection;
}

static void job_cancel_handler(const struct job *job)
{
    struct worker *worker = job->list->worker;
    if (worker != NULL)
        worker_send(worker, (struct link_head){LINK_CANCEL, 0, job->exchange, 0}, NOTHING, NOTHING);
}

/* Like job_end, but also cancels the job's handler. */
static struct web_connection *job_abort(struct job *job)
{
    job_cancel_handler(job);
    return job_end(job);
}

/* Called when the job's client has disconnected. */
static void job_cancelled(void *context)
{
    struct job *job = context;
    run_end(job, true);
    if (job->must_finish && job->connection != NULL)
        job->connection = NULL;
    else
        job_abort(job);
}

/* Like job_abort, but only if the client has left. Returns true if the job was freed. */
static bool job_drop_orphan(struct job *job)
{
    return job->connection == NULL && job_abort(job) == NULL;
}

/* Frees the job, and rejects its request, which has had no effect. */
static void job_reject(struct job *job, enum error_code code, const char *message)
{
    struct link_request request;
    job_detach(job);
    link_read_request(slice_of(job->request, job->size), &request);
    web_reject(job->connection, &request.http, code, message);
    memory_free(job);
}

/* Returns null if the worker has no such job, or not any more. */
static struct job *job_of(const struct worker *worker, uint64_t exchange)
{
    const struct pending *pending = pending_find(worker->pool->server, exchange);
    struct job *job = pending != NULL && pending->cancel == job_cancelled ? pending->owner : NULL;
    return job != NULL && job->list == &worker->jobs ? job : NULL;
}

static void job_fail(const struct worker *worker, struct job *job)
{
    if (job->connection == NULL) {
        job_end(job);
        return;
    }

    if (job->authenticates) {
        job_reject(job, ERROR_UNAVAILABLE,
                   "api.authenticate did not finish, because its worker has stalled or ended: see "
                   "the node's log");
        return;
    }

    struct buffer body = {0};
    const char *id = worker->fault[0] != 0 ? web_request_id(job->connection) : "";
    if (id[0] != 0)
        log_write(LOG_LEVEL_WARN, "app", "id %s: the handler was ended by the fault with the id %s",
                  id, worker->fault);
    reply_write_logged(&body, ERROR_INTERNAL, id,
                       worker->fault[0] != 0 ? UNFINISHED "find this id in the node's log"
                                             : UNFINISHED "the node has stopped");
    web_reply(job_end(job), &(struct reply){.code = ERROR_INTERNAL, .body = buffer_slice(&body)});
    buffer_deinit(&body);
}

void dispatch_fail(struct worker *worker, uint64_t exchange)
{
    struct job *job = job_of(worker, exchange);
    if (job != NULL) job_fail(worker, job);
}

void dispatch_fail_all(struct worker *worker)
{
    while (worker->jobs.count > 0)
        job_fail(worker, TAILQ_FIRST(&worker->jobs.all));
}

void dispatch_recall(struct worker *worker)
{
    uint64_t begun = atomic_fetch_or(&worker->page->begun, LINK_CLOSED) & ~LINK_CLOSED;
    for (struct job *job = TAILQ_FIRST(&worker->jobs.all), *next; job != NULL; job = next) {
        next = TAILQ_NEXT(job, link);
        if (job->write_id != 0) {
            web_fail(job_abort(job), ERROR_UNAVAILABLE, REPLACED);
        } else if (job->number > begun) {
            run_end(job, true);
            job_unlist(job);
            job_list(job, &worker->pool->waiting);
        }
    }
}

void dispatch_interrupt(const struct worker *worker)
{
    for (struct job *job = TAILQ_FIRST(&worker->jobs.all); job != NULL; job = TAILQ_NEXT(job, link))
        pending_interrupt(worker->pool->server, job->exchange);
}

void dispatch_tick(struct worker *worker, unsigned ticks_max)
{
    struct error error;
    for (struct job *job = TAILQ_FIRST(&worker->jobs.all), *next; job != NULL; job = next) {
        next = TAILQ_NEXT(job, link);
        if (job->authenticates && ++job->ticks > ticks_max) {
            job_cancel_handler(job);
            job_reject(job, ERROR_UNAVAILABLE,
                       "api.authenticate did not respond within api_stall_ms: try again");
        } else if (job->connection == NULL && ++job->ticks > ORPHAN_STALLS * ticks_max) {
            log_write(LOG_LEVEL_ERROR, "app",
                      "a handler that has sent a command is cancelled, because its client left %d "
                      "times api_stall_ms ago: use a workflow for long work",
                      ORPHAN_STALLS);
            job_abort(job);
        } else if (job->write_id != 0 && web_still_valid(job->connection, &error) != ERROR_OK) {
            web_fail(job_abort(job), error.code, error.text);
        }
    }
}

/* Frees a waiting job, and lets the server continue with its request. */
static void job_route(void *context)
{
    struct job *job = context;
    struct link_request request;
    struct buffer verdict = job->verdict;
    job->verdict = (struct buffer){0};
    job_detach(job);

    link_read_request(slice_of(job->request, job->size), &request);
    if (verdict.size > 0 && job->verdict_outline == job->pool->app->outlines)
        web_authenticated(job->connection, &request.http, buffer_slice(&verdict), true);
    else
        web_dispatch(job->connection, &request.http);
    buffer_deinit(&verdict);
    memory_free(job);
}

void dispatch_waiting(struct workers *pool, enum error_code rejection, const char *message)
{
    if (rejection == ERROR_OK) {
        struct job *job;
        TAILQ_FOREACH (job, &pool->waiting.all, link)
            net_stream_defer(web_stream(job->connection), &job->turn);
        return;
    }
    for (size_t left = pool->waiting.count; left > 0 && pool->waiting.count > 0; left--)
        job_reject(TAILQ_FIRST(&pool->waiting.all), rejection, message);
}

/* Prefers a worker that makes progress, and then the one with the fewest jobs. Returns null if no
 * worker is serving. */
static struct worker *least_busy(const struct workers *pool)
{
    struct worker *best = NULL;
    for (struct worker *at = pool->all; at != NULL; at = at->next) {
        if (at->state != WORKER_SERVING) continue;
        if (best == NULL || at->quiet_ticks < best->quiet_ticks ||
            (at->quiet_ticks == best->quiet_ticks && at->jobs.count < best->jobs.count))
            best = at;
    }
    return best;
}

/* Returns an error message if the client has filled one of its shares, or else null. Any of its
 * handlers may still send a command, so all of them count against clients_max. */
static const char *exceeded_share(const struct workers *pool, uint64_t client)
{
    const uint64_t held = shares_of(&pool->job_count, client);
    const struct limit_use handlers = {held > pool->must_finish ? held : pool->must_finish,
                                       pool->settings->clients_max};
    if (share_is_full(client, held, handlers))
        return "this client's running handlers fill its share of clients_max: try again";
    if (shares_rejects(&pool->job_bytes, client, pool->settings->client_memory_max / 2))
        return "this client's requests for api.lua fill its share of client_memory_max: send less "
               "data at a time";
    return NULL;
}

void dispatch_serve(void *context, struct web_connection *connection,
                    const struct http_request *http, size_t literals, bool authenticates)
{
    struct workers *pool = context;
    struct worker *worker = pool->app->api_loading ? NULL : least_busy(pool);
    struct buffer *head = &pool->scratch;

    if (pool->draining && !isolated_any_held(pool)) { /* New handlers must not delay the stop. */
        web_reject(connection, http, ERROR_SHUTTING_DOWN, error_help(ERROR_SHUTTING_DOWN));
        return;
    }
    if (pool->must_finish >= pool->settings->clients_max) {
        web_reject(connection, http, ERROR_OVERLOADED,
                   "too many handlers are running (clients_max): try again");
        return;
    }

    if (pool->job_bytes.total > pool->settings->client_memory_max / 2 ||
        (worker != NULL && worker_is_full(worker))) {
        struct error error;
        error_set(&error, ERROR_OVERLOADED, "too many requests wait for api.lua. %s",
                  limit_way_out(LIMIT_CLIENT_MEMORY));
        web_reject(connection, http, error.code, error.text);
        return;
    }

    /* A request has no client before it is authenticated, because many users may share an address.
     */
    const uint64_t client = authenticates ? 0 : web_client(connection);
    const char *share = exceeded_share(pool, client);
    if (share != NULL) {
        web_reject(connection, http, ERROR_OVERLOADED, share);
        return;
    }

    buffer_clear(head);
    link_write_request(head, http);
    struct job *job = memory_alloc(sizeof *job + head->size + http->body.size);
    *job =
        (struct job){.pool = pool, .connection = connection, .size = head->size + http->body.size};
    job->owner = access_owner(http->access);
    job->client = client;
    job->turn = (struct deferred){.run = job_route, .context = job};
    memcpy(job->log_id, web_request_id(connection), LOG_ID_SIZE);
    job->authenticates = authenticates;
    job->app_index = authenticates ? 0 : pool->app->outline_index;
    memcpy(job->request, head->data, head->size);
    if (http->body.size > 0) memcpy(job->request + head->size, http->body.data, http->body.size);

    job->exchange = web_hold(connection, (struct pending){.owner = job, .cancel = job_cancelled});
    shares_add(&pool->job_count, client, 1);
    shares_add(&pool->job_bytes, client, job->size);

    const uint64_t key = authenticates && worker != NULL ? web_sharing_key(connection, http) : 0;
    struct job *run = key != 0 ? run_find(pool, key) : NULL;
    job_list(job, run != NULL ? &run->sharers : worker != NULL ? &worker->jobs : &pool->waiting);
    if (pool->draining) pending_interrupt(pool->server, job->exchange);

    if (worker == NULL || run != NULL) return;
    if (key != 0) run_begin(job, key);
    job->number = ++worker->jobs_sent;
    const enum link_type type = authenticates ? LINK_AUTHENTICATE : LINK_SERVE;
    worker_send(worker, (struct link_head){type, 0, job->exchange, literals}, buffer_slice(head),
                http->body);
}

/* Takes the job from its worker, and keeps the verdict of api.authenticate until the connection's
 * turn. */
static void job_keep_verdict(struct job *job, struct slice verdict)
{
    struct workers *pool = job->pool;
    if (job->list->worker->state == WORKER_SERVING)
        job->verdict_outline = pool->app->outlines;
    else
        net_defer(pool->net, &pool->maintain); /* this may have been the worker's last job */
    buffer_append_slice(&job->verdict, verdict);
    job_set_must_finish(job, false);
    job_unlist(job);
    job_list(job, &pool->waiting);
    net_stream_defer(web_stream(job->connection), &job->turn);
}

/* Frees the job, and lets the server continue with its request: with the verdict of
 * api.authenticate, or else with the live query that its handler has returned. */
static void job_hand_back(struct job *job, struct slice value)
{
    if (job->authenticates && !net_stream_has_time(web_stream(job->connection))) {
        job_keep_verdict(job, value);
        return;
    }

    struct link_request request;
    bool current = job->list->worker->state == WORKER_SERVING;
    job_detach(job);
    link_read_request(slice_of(job->request, job->size), &request);
    if (!job->authenticates)
        web_relay_live(job->connection, &request.http, value);
    else if (current)
        web_authenticated(job->connection, &request.http, value, true);
    else /* The new app may not accept these credentials. */
        web_dispatch(job->connection, &request.http);
    memory_free(job);
}

bool dispatch_response(struct worker *worker, uint64_t exchange, struct slice body)
{
    struct link_response response;
    struct job *job = job_of(worker, exchange);
    if (!link_read_response(body, &response)) return false;
    if (job == NULL || job_drop_orphan(job)) return true;
    if (job->authenticates && response.http.status == 200)
        job_hand_back(job, response.http.body);
    else
        web_send_routed(job_end(job), &response.http);
    return true;
}

void dispatch_operation(struct worker *worker, const struct link_head *head, struct slice name)
{
    const struct job *job = job_of(worker, head->exchange);
    if (job == NULL || job->connection == NULL || job->authenticates) return;
    web_set_operation(job->connection, name);
    if (head->number != 0) web_mark_long_poll(job->connection);
}

void dispatch_fetch(struct worker *worker, uint64_t exchange)
{
    struct job *job = job_of(worker, exchange);
    if (job != NULL) run_end(job, false);
}

/* ---- a handler's stream ---- */

static void written(void *context)
{
    const struct job *job = context;
    const enum error_code code = ERROR_OK;
    struct buffer *value = &job->pool->scratch;
    buffer_clear(value);
    mp_write_integer(value, (int64_t)job->exchange);
    worker_send(job->list->worker, (struct link_head){LINK_REPLY, 0, 0, job->write_id},
                slice_of(&code, sizeof code), buffer_slice(value));
}

bool dispatch_write(struct worker *worker, const struct link_head *head, struct slice body)
{
    struct job *job = job_of(worker, head->exchange);
    struct error error;
    struct link_response piece;
    uint8_t is_events;
    if (!link_take(&body, &is_events, 1) || !link_read_response(body, &piece)) return false;
    if (job == NULL || job_drop_orphan(job)) return true;
    if (job->authenticates || head->number == 0) return false;
    job->write_id = head->number;
    job_set_must_finish(job, false);

    /* After a deploy, the piece may show data that the new app hides from this client. The stream
     * still begins, because an EventSource would not connect again after an error status. */
    const struct server_app *app = worker->pool->app;
    const bool is_replaced = worker->state != WORKER_SERVING || app->api_loading || app->api_failed;
    if (is_replaced) piece.http.body = NOTHING;

    enum error_code code =
        web_write_stream(job->connection, &piece.http, is_events, written, job, &error);
    if (code == ERROR_OK && is_replaced) code = error_set(&error, ERROR_UNAVAILABLE, REPLACED);
    if (code != ERROR_OK) web_fail(job_abort(job), code, error.text);
    return true;
}

/* ---- a worker's requests to the host ---- */

static void answered(const struct pending *pending, const struct reply *reply)
{
    const struct slice code = slice_of(&reply->code, sizeof reply->code);
    struct job *job = reply->index != 0 ? job_of(pending->owner, pending->parent) : NULL;
    if (job != NULL) {
        web_log_index(job->pool->server, job->connection, job->log_id, reply->index);
        job->app_index = 0;
    }
    worker_send(pending->owner, (struct link_head){LINK_REPLY, 0, 0, pending->id}, code,
                reply->body);
}

static enum error_code readmit(const struct pending *pending, struct request *call,
                               struct error *error)
{
    const struct job *job = job_of(pending->owner, pending->parent);
    struct link_request request;
    if (job == NULL || job->connection == NULL)
        return error_set(error, ERROR_UNAVAILABLE,
                         "the client has left, and a deploy has replaced the app");
    link_read_request(slice_of(job->request, job->size), &request);
    return web_readmit(job->connection, &request.http, call, error);
}

/* `job` is the one whose handler makes the request, or null. */
static enum error_code check_request(const struct workers *pool, struct job *job,
                                     const struct request *request, struct slice name,
                                     struct error *error)
{
    if (pool->stopped) return error_set(error, ERROR_SHUTTING_DOWN, "the node has stopped");
    if (job == NULL && request->provenance.owner != OWNER_APP)
        return error_set(error, ERROR_FORBIDDEN, "a client's key can be used only while it waits");
    if (request->kind != REQUEST_ADMIN) return ERROR_OK;
    if (job == NULL || job->connection == NULL)
        return error_set(error, ERROR_FORBIDDEN,
                         "cluster.admin needs the role of a waiting client");
    return web_may_administer(job->connection, name, error);
}

bool dispatch_request(struct worker *worker, const struct link_head *head, struct slice body)
{
    struct workers *pool = worker->pool;
    struct job *job = job_of(worker, head->exchange);
    struct request request;
    struct slice name;
    struct error error;
    struct link_response relayed;

    if (head->type == LINK_RELAY) {
        if (!link_read_response(body, &relayed)) return false;
        body = relayed.http.body;
    }
    if (!link_read_submit(body, &request, &name)) return false;

    /* The handler is about to be cancelled, so its first command must not be applied. */
    if (job == NULL && api_is_request(head->exchange)) return true;
    if (job != NULL && request.provenance.owner != OWNER_APP &&
        request.provenance.owner != job->owner)
        return false;
    if (job != NULL) request.client = job->client;
    if (job != NULL && request.kind != REQUEST_ADMIN) request.app_index = job->app_index;

    /* A restore may undo a handler's earlier commands. The epoch lets the replica reject its
     * further ones. */
    if (api_is_command(&request) && !api_is_spawned(head->exchange))
        request.epoch_index = worker->epoch_index;

    if (head->type == LINK_RELAY) {
        if (request.kind != REQUEST_QUERY) return false;
        if (job == NULL || job_drop_orphan(job)) return true;
        if (job->authenticates || job->write_id != 0) return false;
        web_add_headers(job->connection, &relayed.http);
        if (pool->stopped)
            web_fail(job_end(job), ERROR_SHUTTING_DOWN, NULL);
        else
            job_hand_back(job, request.body);
        return true;
    }

    const struct pending pending = {answered, worker, .id = head->number, .parent = head->exchange,
                                    .readmit = readmit};
    if (check_request(pool, job, &request, name, &error) == ERROR_OK) {
        const uint64_t asked = pending_submit(pool->server, &worker->pending, pending, &request);
        if (job != NULL) pending_set_log_id(pool->server, asked, job->log_id);
        if (job != NULL && request.interruptible)
            pending_set_wait(pool->server, job->exchange, asked);

        if (job == NULL || job->must_finish) return true;
        pending_delegate(pool->server, job->exchange, asked);
        if (api_is_command(&request) && !job->authenticates && job->write_id == 0) {
            job_set_must_finish(job, true);
            pending_keep(pool->server, job->exchange);
        }
    } else {
        answered(&pending, server_error(pool->server, error.code, error.text));
    }
    return true;
}
