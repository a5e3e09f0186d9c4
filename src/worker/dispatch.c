/*
 * HTTP requests for the handlers of api.lua, and the requests that handlers make to the host.
 *
 * The node keeps each request for a handler (a job) until it is answered. A worker counts the jobs that it begins on
 * the shared page. When the worker retires or dies, the node closes that count: later jobs go to another worker, and
 * earlier ones never do. So no handler runs twice.
 */
#include "worker/internal.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "server/http/exchange.h"

#define UNFINISHED "the handler did not finish, but commands that it has sent may have been done: "

struct job {
    TAILQ_ENTRY(job) link;
    struct jobs *list;
    struct workers *pool;
    struct web_connection *connection;
    uint64_t exchange; /* its request id */
    uint64_t number;   /* among the jobs of its worker, from 1 */
    uint64_t owner;    /* of its client's sessions and keys */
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

/* Removes the job from the pool, but does not free it. */
static void job_detach(struct job *job)
{
    struct workers *pool = job->pool;
    if (job->list->worker != NULL && job->list->worker->state == WORKER_RETIRED) net_defer(pool->net, &pool->maintain);
    job_unlist(job);
    pool->job_bytes -= job->size;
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

/* The job's client has left. */
static void job_cancelled(void *context)
{
    struct job *job = context;
    struct worker *worker = job->list->worker;
    if (worker != NULL) worker_send(worker, (struct link_head){LINK_CANCEL, 0, job->exchange, 0}, NOTHING, NOTHING);
    job_end(job);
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
    struct buffer body = {0};
    struct mp_map map = mp_map_begin(&body);
    mp_put_text(&map, "code", error_name(ERROR_INTERNAL));
    if (worker->fault[0] != 0) mp_put_text(&map, "id", worker->fault);
    mp_put_text(&map, "message",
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
    while (worker->jobs.count > 0) job_fail(worker, TAILQ_FIRST(&worker->jobs.all));
}

void dispatch_recall(struct worker *worker)
{
    uint64_t begun = atomic_fetch_or(&worker->page->begun, LINK_CLOSED) & ~LINK_CLOSED;
    for (struct job *job = TAILQ_FIRST(&worker->jobs.all), *next; job != NULL; job = next) {
        next = TAILQ_NEXT(job, link);
        if (job->number <= begun) continue;
        job_unlist(job);
        job_list(job, &worker->pool->waiting);
    }
}

void dispatch_waiting(struct workers *pool, enum error_code refusal, const char *message)
{
    struct link_request request;
    for (size_t left = pool->waiting.count; left > 0 && pool->waiting.count > 0; left--) {
        struct job *job = TAILQ_FIRST(&pool->waiting.all);
        job_detach(job);
        link_read_request(slice_of(job->request, job->size), &request);
        if (refusal != ERROR_OK)
            web_refuse(job->connection, &request.http, refusal, message);
        else
            web_dispatch(job->connection, &request.http);
        memory_free(job);
    }
}

/* Prefers a worker that makes progress, and then the one with the fewest jobs. Returns null if none serves. */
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

void dispatch_serve(void *context, struct web_connection *connection, const struct http_request *http, size_t literals)
{
    struct workers *pool = context;
    struct worker *worker = pool->app->api_loading ? NULL : least_busy(pool);
    struct buffer *head = &pool->scratch;
    if (pool->job_bytes > pool->settings->client_memory_max / 2 || (worker != NULL && worker_is_full(worker))) {
        struct error error;
        error_set(&error, ERROR_OVERLOADED, "too many requests wait for api.lua. %s",
                  limit_way_out(LIMIT_CLIENT_MEMORY));
        web_refuse(connection, http, error.code, error.text);
        return;
    }
    buffer_clear(head);
    link_write_request(head, http);
    struct job *job = memory_alloc(sizeof *job + head->size + http->body.size);
    *job = (struct job){.pool = pool, .connection = connection, .size = head->size + http->body.size};
    job->owner = access_owner(http->access);
    memcpy(job->request, head->data, head->size);
    if (http->body.size > 0) memcpy(job->request + head->size, http->body.data, http->body.size);
    job->exchange = web_hold(connection, (struct pending){.owner = job, .cancel = job_cancelled});
    pool->job_bytes += job->size;
    job_list(job, worker != NULL ? &worker->jobs : &pool->waiting);
    if (worker == NULL) return;
    job->number = ++worker->jobs_sent;
    worker_send(worker, (struct link_head){LINK_SERVE, 0, job->exchange, literals}, buffer_slice(head), http->body);
}

bool dispatch_response(struct worker *worker, uint64_t exchange, struct slice body)
{
    struct link_response response;
    struct job *job = job_of(worker, exchange);
    if (!link_read_response(body, &response)) return false;
    if (job != NULL) web_send_routed(job_end(job), &response.http);
    return true;
}

/* ---- a worker's requests to the host ---- */

static void answered(const struct pending *pending, const struct reply *reply)
{
    const struct slice code = slice_of(&reply->code, sizeof reply->code);
    worker_send(pending->owner, (struct link_head){LINK_REPLY, 0, 0, pending->id}, code, reply->body);
}

/* `job` is the one whose handler makes the request, or null. */
static enum error_code check_request(const struct workers *pool, struct job *job, const struct request *request,
                                     struct slice name, struct error *error)
{
    if (pool->stopped) return error_set(error, ERROR_SHUTTING_DOWN, "the node has stopped");
    if (job == NULL && request->provenance.owner != OWNER_APP)
        return error_set(error, ERROR_FORBIDDEN, "a client's key or session can be used only while it waits");
    if (request->kind != REQUEST_ADMIN) return ERROR_OK;
    if (job == NULL) return error_set(error, ERROR_FORBIDDEN, "cluster.admin needs the role of a waiting client");
    return web_may_administer(job->connection, name, error);
}

bool dispatch_request(struct worker *worker, const struct link_head *head, struct slice body)
{
    struct workers *pool = worker->pool;
    struct job *job = job_of(worker, head->exchange);
    struct request request;
    struct slice name;
    struct error error;
    if (!link_read_submit(body, &request, &name)) return false;
    if (job != NULL && request.provenance.owner != OWNER_APP && request.provenance.owner != job->owner) return false;
    if (head->type == LINK_RELAY) {
        if (request.kind != REQUEST_COMMAND && request.kind != REQUEST_KEYED) return false;
        if (job != NULL && pool->stopped)
            web_fail(job_end(job), ERROR_SHUTTING_DOWN, NULL);
        else if (job != NULL)
            web_relay(job_end(job), &request);
        return true;
    }
    const struct pending pending = {answered, worker, .id = head->number};
    if (check_request(pool, job, &request, name, &error) == ERROR_OK)
        pending_submit(pool->server, &worker->pending, pending, &request);
    else
        answered(&pending, server_error(pool->server, error.code, error.text));
    return true;
}
