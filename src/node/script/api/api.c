/*
 * Serves HTTP requests. A request that matches a route becomes a coroutine, which runs until it
 * returns, fails, or waits for the reply to a request id. That reply resumes the coroutine. Each
 * exchange is either answered once or cancelled.
 */
#include "node/script/api/internal.h"

#include "base/advice.h"
#include "base/limits.h"
#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "replicated/vm/bundle.h"
#include "replicated/vm/values.h"

#include <assert.h>
#include <lauxlib.h>

/* A request id consists of the exchange's slot and a counter that never repeats, so a late reply
 * cannot resume another exchange. */
#define SLOT_BITS 24
/* Distinguishes the number of a spawned exchange from the numbers of attempts. */
#define SPAWNED (UINT64_C(1) << 62)

/* ---- old versions of the app ---- */

static void free_if_unused(struct vm *vm)
{
    if (vm->retired && vm->exchanges == 0) vm_free(vm);
}

static void retire(struct vm *vm)
{
    vm->retired = true;
    vm_call(vm, "stop", vm->stop, (struct slice){0}, API_LOAD_TIME_LIMIT_MS);
    free_if_unused(vm);
}

static void leave(struct vm *vm)
{
    vm->exchanges--;
    free_if_unused(vm);
}

/* ---- exchanges ---- */

/* Begins an exchange with a thread of this app. */
static struct exchange *exchange_add(struct vm *vm, uint64_t id, const struct route *route)
{
    struct api *api = vm->api;
    struct exchange *exchange = api->free;
    if (exchange) {
        api->free = exchange->next_free;
    } else {
        assert(api->slot_count < 1u << SLOT_BITS);
        api->slots =
            memory_grow(api->slots, api->slot_count, &api->slot_capacity, sizeof *api->slots);
        exchange = memory_zero(1, sizeof *exchange);
        exchange->slot = (uint32_t)api->slot_count;
        api->slots[api->slot_count++] = exchange;
    }

    exchange->id = id;
    exchange->vm = vm;
    exchange->thread = vm_take_thread(vm);
    exchange->route = route;
    exchange->retries.owner = OWNER_APP;
    vm->exchanges++;
    return exchange;
}

/* Frees the exchange's slot, and returns a copy of the exchange. The caller disposes of its thread,
 * and calls leave. */
static struct exchange exchange_remove(struct api *api, struct exchange *exchange)
{
    blob_unref(exchange->user);
    exchange->user = NULL;
    buffer_deinit(&exchange->trace);
    const struct exchange removed = *exchange;
    *exchange = (struct exchange){.slot = exchange->slot, .next_free = api->free};
    api->free = exchange;
    return removed;
}

bool exchange_can_wait(lua_State *L)
{
    return vm_of(L)->api->running != NULL && lua_isyieldable(L);
}

uint64_t exchange_wait(struct api *api)
{
    api->running->request_id = ++api->waits << SLOT_BITS | api->running->slot;
    return api->running->request_id;
}

uint64_t exchange_spawn(lua_State *L)
{
    struct api *api = vm_of(L)->api;
    struct exchange *exchange = exchange_add(vm_of(L), 0, api->running->route);
    api->running->has_other_effect = true;
    lua_xmove(L, exchange->thread.L, 1);
    exchange->relayed = true; /* no client waits for it */
    exchange->client = api->client;
    exchange->request_id = ++api->waits << SLOT_BITS | exchange->slot;
    api->ports.sleep(api->ports.context, exchange->request_id, 0);
    /* Bit 32 stays clear, for api_is_request. */
    return exchange->id = SPAWNED | api->waits >> 32 << 33 | (uint32_t)api->waits;
}

/* The upper half of the node's ids is odd (node/server/pending.c). That of attempts and of spawned
 * exchanges is even, and that of tasks has all bits set. */
bool api_is_request(uint64_t id)
{
    return (id >> 32) % 2 == 1 && id >> 32 != UINT32_MAX;
}

bool api_is_spawned(uint64_t id)
{
    return (id >> 32) % 2 == 0 && (id & SPAWNED) != 0;
}

bool exchange_handles_route(const struct exchange *exchange)
{
    return api_is_request(exchange->id) && exchange->route != exchange->vm->authenticate.list;
}

bool exchange_is_read(const struct exchange *exchange)
{
    return exchange->retries.effect_count == 0 && !exchange->has_other_effect;
}

/* ---- running a handler ---- */

/* The exchange ends before its response is given, because the response may lead to the next
 * request. */
static void finish(struct api *api, struct exchange *exchange)
{
    struct buffer body = api->scratch;
    struct http_header headers[API_HEADERS_MAX];
    struct http_response response;
    api->scratch = (struct buffer){0};
    const struct exchange ended = exchange_remove(api, exchange);
    response_read(ended.thread.L, &body, headers, &response);
    response.original_status = ended.original_status;
    response.is_read = exchange_is_read(&ended);
    /* api.format_error may have chosen the status by the error's code. */
    if (ended.original_status != 0 && request_status_denies_effect(response.status))
        response.status = 504;
    if (!ended.relayed) api->ports.respond(api->ports.context, ended.id, &response);
    vm_give_thread(ended.vm, ended.thread);
    leave(ended.vm);
    buffer_deinit(&api->scratch);
    api->scratch = body;
}

/* Logs one line: "id ...: GET /kv/:key failed: api.lua:12: ... | stack traceback: | api.lua:12: in
 * ...". The error is on top of the exchange's thread. */
static void log_failure(struct exchange *exchange, bool interrupted, const char *log_id)
{
    struct vm *vm = exchange->vm;
    lua_State *L = vm->L;
    const char *text = interrupted
                           ? lua_pushfstring(L, VM_INTERRUPTED, (int)vm->api->ports.time_limit_ms)
                           : vm_error_text(vm, exchange->thread.L);
    const char *what = lua_pushfstring(L, "id %s: %s", log_id, exchange->route->pattern);
    char advised[ERROR_TEXT_MAX]; /* Functions such as `range` are shared with the sandbox. */
    if (snprintf(advised, sizeof advised, "%s", text) < ERROR_TEXT_MAX)
        text = advice_append(advised, sizeof advised);
    luaL_traceback(L, exchange->thread.L, text, 0);
    api_report_error(L, exchange->route->pattern, log_id, value_text(L, -1));
    api_log_failure(L, what);
    lua_settop(L, 0);
}

/* Returns a response that borrows from `body`. */
static struct http_response error_response(struct buffer *body, enum error_code code,
                                           const char *log_id, const char *message)
{
    buffer_clear(body);
    struct mp_map map = mp_map_begin(body);
    reply_write_logged(mp_put(&map, "error"), code, log_id, message);
    return (struct http_response){
        .status = error_http_status(code), .kind = HTTP_BODY_VALUE, .body = buffer_slice(body)};
}

/* Ends an exchange without a response; returns its id. */
static uint64_t abandon(struct api *api, struct exchange *exchange, bool interrupted)
{
    const struct exchange ended = exchange_remove(api, exchange);
    if (ended.request_id && api->ports.forget)
        api->ports.forget(api->ports.context, ended.request_id);
    vm_close_thread(ended.vm, ended.thread, interrupted);
    leave(ended.vm);
    return ended.id;
}

static void run(struct api *api, struct exchange *exchange, int values);

/* Begins an exchange in which worker/routes/errors.lua answers for one that has failed. */
static struct exchange *add_formatter(const struct exchange *failed,
                                      const struct http_response *failure, bool is_ours)
{
    struct exchange *exchange = exchange_add(failed->vm, failed->id, failed->vm->format_error.list);
    exchange->client = failed->client;
    exchange->is_head = failed->is_head;
    exchange->original_status = failure->original_status;
    exchange->retries.effect_count = failed->retries.effect_count;
    exchange->has_other_effect = failed->has_other_effect;
    memcpy(exchange->log_id, failed->log_id, LOG_ID_SIZE);
    failure_push(exchange->thread.L, failure, is_ours);
    return exchange;
}

/* Turns an error response, which borrows from `body`, into a 504 that names the same error. */
static void make_uncertain(struct http_response *response, struct buffer *body)
{
    struct buffer uncertain = {0};
    struct slice error = {0};
    (void)mp_map_get(response->body, "error", &error);
    struct mp_map map = mp_map_begin(&uncertain);
    reply_write_uncertain(mp_put(&map, "error"), error);
    buffer_deinit(body);
    *body = uncertain;
    response->body = buffer_slice(body);
    response->original_status = response->status;
    response->status = 504;
}

/* Answers a handler that has raised an error. A rejection, which is error{ code = ..., status =
 * ..., message = ... } or comes from a call such as cluster.query, is sent to the client. After any
 * other error the client learns only that the handler failed, because file names and code belong in
 * the log. */
static void fail(struct api *api, struct exchange *exchange, bool interrupted)
{
    struct buffer body = {0};
    struct http_response response;
    bool rejected =
        !interrupted && rejection_read(exchange->vm, exchange->thread.L, &body, &response);
    bool from_cluster = rejected && cluster_is_own_error(exchange->thread.L, -1);

    char *log_id = exchange->log_id;
    if (log_id[0] == 0) log_new_id(log_id);
    if (!rejected) {
        log_failure(exchange, interrupted, log_id);
        response = error_response(&body, ERROR_INTERNAL, log_id,
                                  "the handler failed: find this id in the node's log");
    }

    response.is_read = exchange_is_read(exchange);
    if (exchange->retries.effect_count > 0 && request_status_denies_effect(response.status))
        make_uncertain(&response, &body);

    struct exchange *formatter = NULL;
    if (exchange->may_format &&
        (exchange->vm->formats_errors || (from_cluster && exchange->client != 0)))
        formatter = add_formatter(exchange, &response, from_cluster || !rejected);

    uint64_t id = abandon(api, exchange, interrupted);
    if (formatter != NULL)
        run(api, formatter, 2);
    else
        api->ports.respond(api->ports.context, id, &response);
    buffer_deinit(&body);
}

/* Registers a handler that has yielded, so that a callback of luv can resume it through
 * exchange_resume. */
static void await_callback(struct exchange *exchange)
{
    lua_State *L = exchange->thread.L;
    exchange->awaits_callback = true;
    if (!exchange->is_safe) exchange->has_other_effect = true;
    lua_getfield(L, LUA_REGISTRYINDEX, AWAITING_CALLBACK);
    lua_pushthread(L);
    lua_pushlightuserdata(L, exchange);
    lua_rawset(L, -3);
    lua_pop(L, 1);
}

/* Resumes the exchange's thread with the values on top of its stack. */
static void run(struct api *api, struct exchange *exchange, int values)
{
    struct vm *vm = exchange->vm;
    lua_State *L = exchange->thread.L;
    int results;
    api->running = exchange;
    api->client = exchange->client;
    if (api->ports.runs)
        api->ports.runs(api->ports.context, exchange->id, exchange->route->pattern);

    vm_enter(vm, api->ports.time_limit_ms);
    int status = lua_resume(L, vm->L, values, &results);
    vm_leave(vm);
    if (status == LUA_ERRMEM && api->ports.fault) {
        char text[ERROR_TEXT_MAX];
        snprintf(text, sizeof text, "api.lua has no memory left. %s",
                 limit_way_out(LIMIT_WORKER_MEMORY));
        api->ports.log(api->ports.context, LOG_LEVEL_ERROR, text);
        vm_fault(L, "ran out of memory (api_memory_max)");
    }
    if (api->ports.runs) api->ports.runs(api->ports.context, 0, "");

    bool yielded = status == LUA_YIELD && !vm->exhausted, is_task = exchange->term != 0;
    if (yielded && results == 1 && vm_is_wait(L, -1) && exchange->request_id) {
        lua_pop(L, 1);
    } else if (yielded && results == 0 && vm->has_luv) {
        await_callback(exchange);
    } else if (yielded && is_task) { /* Any other yield of a task is treated as sleep(0). */
        lua_pop(L, results);
        api->ports.sleep(api->ports.context, exchange_wait(api), 0);
    } else {
        api->running = NULL;
        if (yielded) {
            lua_pop(L, results);
            lua_pushliteral(
                L, "a handler waits in cluster.command and cluster.query, not by yielding");
        }
        if (status != LUA_OK || vm->exhausted)
            fail(api, exchange, vm->exhausted);
        else if (is_task)
            abandon(api, exchange, false);
        else
            finish(api, exchange);
    }

    api->running = NULL;
    api->client = 0;
    const uint64_t cancelled = api->cancelled;
    api->cancelled = 0;
    if (cancelled != 0) api_cancel(api, cancelled);
}

int exchange_resume(lua_State *L)
{
    struct vm *vm = vm_of(L);
    lua_State *thread = lua_tothread(L, 1);
    int values = lua_gettop(L) - 1;
    lua_getfield(L, LUA_REGISTRYINDEX, AWAITING_CALLBACK);
    lua_pushvalue(L, 1);
    lua_rawget(L, -2);
    struct exchange *exchange = lua_touserdata(L, -1);
    lua_pop(L, 2);

    if (L != vm->L || vm->api->running)
        return luaL_error(L, "only a callback of luv can resume a handler");
    if (vm->retired || exchange->thread.L != thread || !exchange->awaits_callback ||
        !lua_checkstack(thread, values)) {
        lua_pushboolean(L, false);
        lua_pushliteral(L, "the handler does not wait in coroutine.yield");
        return 2;
    }

    exchange->awaits_callback = false;
    lua_xmove(L, thread, values);
    run(vm->api, exchange, values);
    vm_enter(vm, vm->api->ports.time_limit_ms); /* The callback continues with a new time limit. */
    lua_pushboolean(L, true);
    return 1;
}

/* ---- what the node calls ---- */

struct api *api_new(const struct api_ports *ports)
{
    struct api *api = memory_zero(1, sizeof *api);
    api->ports = *ports;
    return api;
}

void api_free(struct api *api)
{
    if (!api) return;
    for (size_t i = 0; i < api->slot_count; i++) {
        if (api->slots[i]->vm) abandon(api, api->slots[i], false);
        memory_free(api->slots[i]);
    }
    memory_free(api->slots);
    if (api->vm) retire(api->vm);
    buffer_deinit(&api->scratch);
    memory_free(api);
}

void api_stop(struct api *api)
{
    struct vm *vm = api->vm;
    if (vm) vm_call(vm, "stop", vm->stop, (struct slice){0}, API_LOAD_TIME_LIMIT_MS);
}

bool api_is_needed(struct slice bundle, struct slice names)
{
    struct slice found;
    return bundle_file(bundle, "api.lua", &found) || mp_map_get(names, "modules", &found) ||
           mp_map_get(names, "access", &found);
}

enum error_code api_load(struct api *api, struct slice bundle, struct slice config,
                         struct slice names, struct error *error)
{
    assert(!api->running);
    struct vm *vm = NULL, *previous = api->vm;
    if (api_is_needed(bundle, names)) {
        vm = vm_new(api, bundle, config, names, error);
        if (!vm) return ERROR_SCRIPT;
    }
    api->vm = vm;
    if (previous) retire(previous);
    return ERROR_OK;
}

/* For api.authenticate, a rejection is a verdict like any other (node/server/users.h). */
static void reject_malformed(struct api *api, struct exchange *exchange, const char *message)
{
    if (exchange->route != api->vm->authenticate.list) {
        cluster_push_failure(exchange->thread.L, ERROR_BAD_REQUEST, message);
        fail(api, exchange, false);
        return;
    }
    struct buffer body = {0};
    reply_write_error(&body, ERROR_BAD_REQUEST, message);
    const struct http_response response = {
        .status = 200, .kind = HTTP_BODY_VALUE, .body = buffer_slice(&body)};
    api->ports.respond(api->ports.context, abandon(api, exchange, false), &response);
    buffer_deinit(&body);
}

/* A node exports no spans, so it passes the trace context on unchanged: a new parent id would name
 * a span that no collector has (W3C Trace Context, section 3.4). */
static void copy_trace(const struct http_request *request, struct buffer *lines)
{
    if (http_traceparent(request).size == 0) return;
    for (size_t i = 0; i < request->header_count; i++) {
        const struct http_header *header = &request->headers[i];
        if (slice_is_listed(header->name, "traceparent, tracestate") &&
            http_header_is_valid(header))
            buffer_append_format(lines, "%.*s: %.*s\n", SLICE_PRINTF(header->name),
                                 SLICE_PRINTF(header->value));
    }
}

/* The commands of api.authenticate are the app's own, so the request's idempotency key does not
 * apply to them. */
static void begin(struct api *api, uint64_t id, const struct route *route,
                  const struct http_request *request, const struct slice *params)
{
    struct exchange *exchange = exchange_add(api->vm, id, route);
    struct error error;

    const struct access *access = request->access;
    if (access != NULL && route != api->vm->authenticate.list) exchange->caller = *access;
    if (exchange->caller.user.size > 0) {
        exchange->user = blob_new(exchange->caller.user.data, exchange->caller.user.size);
        exchange->caller.user.data = exchange->user->data;
    }

    exchange->client = request->client;
    if (request->id.size > 0) slice_to_text(request->id, exchange->log_id, LOG_ID_SIZE);
    copy_trace(request, &exchange->trace);
    exchange->is_head = slice_is(request->method, "HEAD");
    exchange->is_safe = exchange->is_head || slice_is(request->method, "GET");
    exchange->may_format = route != api->vm->authenticate.list;

    if (request_push(exchange->thread.L, route, request, params, &error) ||
        (route != api->vm->authenticate.list && retries_init(&exchange->retries, request, &error)))
        reject_malformed(api, exchange, error.text);
    else
        run(api, exchange, 2);
}

bool api_serve(struct api *api, uint64_t id, const struct http_request *request, size_t literals,
               bool *path_known)
{
    assert(!api->running);
    struct vm *vm = api->vm;
    struct slice params[ROUTE_SEGMENTS_MAX];
    *path_known = false;
    if (!vm) return false;
    const struct route *route =
        routes_match(&vm->routes, request->method, request->path, literals, path_known);
    if (!route) return false;
    route_read_params(route, request->path, params);
    begin(api, id, route, request, params);
    return true;
}

bool api_authenticate(struct api *api, uint64_t id, const struct http_request *request)
{
    assert(!api->running);
    if (!api->vm || api->vm->authenticate.count == 0) return false;
    begin(api, id, api->vm->authenticate.list, request, NULL);
    return true;
}

/* Returns true if a reply rejects an argument for one of the listed rules. */
static bool breaks_rule(const struct reply *reply, const char *rules)
{
    struct mp_reader fields;
    struct slice field, rule;
    if (reply->code != ERROR_BAD_REQUEST) return false;
    for (uint32_t left = mp_get_array(reply->body, "fields", &fields); left > 0; left--) {
        if (mp_skip(&fields, &field) && mp_get_string(field, "rule", &rule) &&
            slice_is_listed(rule, rules))
            return true;
    }
    return false;
}

/* Pushes the values with which a reply resumes an exchange, and returns their number.
 *
 * A misspelt name would look like any 404 or 400, so it is reported as an error of the app. The
 * response keeps that status if the handler may have passed on a name that its client has chosen,
 * because a 500 would let any client degrade the cluster's health. The same goes for a
 * missing or mistyped argument, which a route's declared input should have prevented. */
static int push_reply(const struct exchange *exchange, const struct reply *reply)
{
    lua_State *L = exchange->vm->L, *thread = exchange->thread.L;
    const bool is_unknown = breaks_rule(reply, "unknown");
    const bool is_mistake = is_unknown || reply->code == ERROR_NO_SUCH_COMMAND ||
                            (exchange->is_input_declared && breaks_rule(reply, "required, type"));
    struct slice message;
    if (!is_mistake || !exchange_handles_route(exchange) ||
        !mp_get_string(reply->body, "message", &message))
        return cluster_push_reply(thread, reply);

    if (is_unknown && exchange->is_input_declared) {
        lua_pushnil(thread);
        value_push_text(thread, message);
        return 2;
    }

    luaL_traceback(L, thread, value_push_text(L, message), 0);
    api_report_error(L, exchange->route->pattern, exchange->log_id, value_text(L, -1));
    lua_pop(L, 2);
    return cluster_push_reply(thread, reply);
}

void api_reply(struct api *api, uint64_t request_id, const struct reply *reply)
{
    assert(!api->running);
    uint64_t slot = request_id % (1u << SLOT_BITS);
    /* The exchange was cancelled. */
    if (slot >= api->slot_count || api->slots[slot]->request_id != request_id) return;
    struct exchange *exchange = api->slots[slot];
    exchange->request_id = 0;
    if (reply->code == ERROR_EPOCH_ENDED) exchange->has_epoch_ended = true;
    const int values = push_reply(exchange, reply);
    retries_reply(exchange, reply);
    run(api, exchange, values);
}

/* Searches all slots, since few exchanges are cancelled. */
void api_cancel(struct api *api, uint64_t id)
{
    assert(!api->running);
    for (size_t i = 0; i < api->slot_count; i++) {
        if (api->slots[i]->vm && api->slots[i]->id == id) abandon(api, api->slots[i], false);
    }
}

void api_lead(struct api *api, uint64_t term)
{
    size_t count = api->vm != NULL ? api->vm->tasks.count : 0;
    for (size_t i = 0; i < count; i++)
        api_cancel(api, UINT64_MAX - i);
    for (size_t i = 0; i < count && term != 0; i++) {
        struct exchange *exchange = exchange_add(api->vm, UINT64_MAX - i, &api->vm->tasks.list[i]);
        exchange->term = term;
        lua_rawgeti(exchange->thread.L, LUA_REGISTRYINDEX, exchange->route->handler);
        lua_pushinteger(exchange->thread.L, (lua_Integer)term);
        run(api, exchange, 1);
    }
}

void api_receive(struct api *api, uint64_t process, uint64_t attempt, struct slice value)
{
    static char title[] = "the runner";
    static const struct route route = {.pattern = title};
    assert(!api->running);
    if (api->vm == NULL) return;
    struct exchange *exchange = exchange_add(api->vm, attempt, &route);
    struct mp_reader reader = mp_reader_of(value);
    lua_State *L = exchange->thread.L;
    exchange->relayed = true; /* no client waits for it */
    lua_getfield(L, LUA_REGISTRYINDEX, RECEIVE);
    lua_pushinteger(L, (lua_Integer)process);
    run(api, exchange, 1 + value_push_data(L, &reader));
}

void api_event(struct api *api, struct slice event)
{
    assert(!api->running);
    if (api->vm != NULL)
        vm_call(api->vm, "on_event", api->vm->on_event, event, api->ports.time_limit_ms);
}

/* ---- the log ---- */

const char *api_request_id(const struct api *api)
{
    return api->running != NULL ? api->running->log_id : "";
}

bool api_runs_for_user(const struct api *api)
{
    return api->client != 0;
}

void api_log(lua_State *L, enum log_level level, const char *text)
{
    const struct api_ports *ports = &vm_of(L)->api->ports;
    ports->log(ports->context, level, text);
}

const char *api_one_line(lua_State *L)
{
    return luaL_gsub(L, luaL_gsub(L, lua_tostring(L, -1), "\n\t", " | "), "\n", " | ");
}

void api_log_failure(lua_State *L, const char *what)
{
    lua_pushfstring(L, "%s failed: %s", what, lua_tostring(L, -1));
    api_log(L, LOG_LEVEL_ERROR, api_one_line(L));
}
