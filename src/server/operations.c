/* See operations.h. */
#include "server/operations.h"

#include "base/msgpack/mp.h"

#include <assert.h>
#include <string.h>

static bool tell_members(struct node *node, struct buffer *out)
{
    host_members(node->host, out);
    return true;
}

static bool tell_config(struct node *node, struct buffer *out)
{
    host_config(node->host, out);
    return true;
}

/* What a person can call, with what the app's source says about it. */
static bool tell_app(struct node *node, struct buffer *out)
{
    if (node->about.size == 0) fsm_about(node->fsm, buffer_slice(&node->bundle), &node->about);
    buffer_append_slice(out, buffer_slice(&node->about));
    return true;
}

static bool tell_last_commands(struct node *node, struct buffer *out)
{
    host_last_commands(node->host, node->former.entries, node->former.count, out);
    return true;
}

static bool tell_flag(const char *name, bool value, struct buffer *out)
{
    struct mp_map map = mp_map_begin(out);
    mp_put_boolean(&map, name, value);
    return value;
}

/* The process is alive and its loop turns. */
static bool tell_alive(struct node *node, struct buffer *out)
{
    (void)node;
    return tell_flag("healthy", true, out);
}

/* This node can serve requests. */
static bool tell_ready(struct node *node, struct buffer *out)
{
    bool takes_tokens = node->caught_up || !guard_asks(node);
    return tell_flag("ready", node->api_tried && takes_tokens && !node->stopping && host_ready(node->host), out);
}

/* Rows with the same path are next to each other; "admin/" and "/v1/admin/" accept every action (guide/http.md). */
static const struct operation operations[] = {
    {ROLE_WRITE, "command/", "POST", "/v1/command/", .asks = REQUEST_COMMAND},
    {ROLE_READ, "query/", "GET, HEAD, POST", "/v1/query/", .asks = REQUEST_QUERY},
    {ROLE_READ, "live/", NULL, NULL, .asks = REQUEST_LIVE},
    {ROLE_WRITE, "session/open", "POST", "/v1/sessions", .asks = REQUEST_SESSION, .session = SESSION_OPEN},
    {ROLE_WRITE, "session/renew", "POST", "/v1/sessions/", .asks = REQUEST_SESSION, .session = SESSION_RENEW},
    {ROLE_WRITE, "session/close", "DELETE", "/v1/sessions/", .asks = REQUEST_SESSION, .session = SESSION_CLOSE},
    {ROLE_READ, "members", "GET, HEAD", "/v1/members", .does = OPERATION_TELLS, .tell = tell_members},
    {ROLE_OPERATE, "admin/add", "POST", "/v1/members", .asks = REQUEST_ADMIN},
    {ROLE_OPERATE, "admin/remove", "DELETE", "/v1/members/", .asks = REQUEST_ADMIN},
    {ROLE_OPERATE, "admin/transfer", "POST", "/v1/leader/transfer", .asks = REQUEST_ADMIN},
    {ROLE_OPERATE, "admin/snapshot", "POST", "/v1/snapshot", .asks = REQUEST_ADMIN},
    {ROLE_READ, "config", "GET, HEAD", "/v1/config", .does = OPERATION_TELLS, .tell = tell_config},
    {ROLE_OPERATE, "admin/config", "PATCH, PUT", "/v1/config", .asks = REQUEST_ADMIN},
    {ROLE_ADMIN, "admin/choose", "POST", "/v1/admin/choose", .asks = REQUEST_ADMIN},
    {ROLE_ADMIN, "admin/deploy", "POST", "/v1/admin/deploy", .asks = REQUEST_ADMIN},
    {ROLE_ADMIN, "admin/restore", "POST", "/v1/admin/restore", .asks = REQUEST_ADMIN},
    {ROLE_ADMIN, "admin/revoke", "POST", "/v1/admin/revoke", .asks = REQUEST_ADMIN},
    {ROLE_ADMIN, "admin/skip", "POST", "/v1/admin/skip", .asks = REQUEST_ADMIN},
    {ROLE_OPERATE, "admin/", "POST", "/v1/admin/", .asks = REQUEST_ADMIN},
    {ROLE_READ, "status", "GET, HEAD", "/v1/status", .does = OPERATION_TELLS, .tell = tell_status},
    {ROLE_READ, "health", "GET, HEAD", "/v1/health", .does = OPERATION_TELLS, .tell = tell_health},
    {ROLE_READ, "app", "GET, HEAD", "/v1/app", .does = OPERATION_TELLS, .tell = tell_app},
    {ROLE_OPERATE, "log/commands", NULL, NULL, .does = OPERATION_TELLS, .tell = tell_last_commands},
    {ROLE_READ, "events", "GET", "/v1/events", .does = OPERATION_EVENTS},
    {ROLE_READ, NULL, "GET, HEAD", "/v1/overview", .does = OPERATION_OVERVIEW},
    {ROLE_OPERATE, NULL, "POST", "/v1/state", .does = OPERATION_STATE},
    {ROLE_OPERATE, "backup/open", "GET", "/v1/backup", .does = OPERATION_BACKUP},
    {ROLE_OPERATE, "backup/read", NULL, NULL, .does = OPERATION_BACKUP_READ},
    {ROLE_OPERATE, "backup/history", NULL, NULL, .does = OPERATION_HISTORY},
    {ROLE_ADMIN, "console/eval", NULL, NULL, .does = OPERATION_EVAL},
    {ROLE_ADMIN, "console/cancel", NULL, NULL, .does = OPERATION_CANCEL},
    {ROLE_READ, NULL, "GET, HEAD", "/v1/openapi.json", .does = OPERATION_OPENAPI},
    {ROLE_ANYBODY, "auth", NULL, NULL, .does = OPERATION_AUTH},
    {ROLE_ANYBODY, "cluster/expect", NULL, NULL, .does = OPERATION_EXPECT},
    {ROLE_ANYBODY, NULL, "GET, HEAD", "/healthz", .does = OPERATION_TELLS, .tell = tell_alive},
    {ROLE_ANYBODY, NULL, "GET, HEAD", "/readyz", .does = OPERATION_TELLS, .tell = tell_ready},
    {ROLE_READ, NULL, "GET, HEAD", "/metrics", .does = OPERATION_METRICS, .tell = tell_metrics},
};
#define OPERATIONS (sizeof operations / sizeof *operations)

/* Is `asked` equal to `text`, or longer where that ends in '/'? */
static bool matches(struct slice asked, const char *text, struct slice *rest)
{
    if (text == NULL || asked.size < 2 || asked.data[1] != (uint8_t)text[1]) return false; /* most rows, quickly */
    size_t size = strlen(text);
    if (asked.size < size || memcmp(asked.data, text, size) != 0) return false;
    if ((text[size - 1] == '/') != (asked.size > size)) return false;
    *rest = slice_of(asked.data + size, asked.size - size);
    return true;
}

INLINE_CALLS const struct operation *operation_of_method(struct slice method, struct slice *rest)
{
    const struct operation *found = NULL;
#pragma GCC unroll 64 /* every name of the app passes all rows: this makes each one a comparison with a constant */
    for (size_t i = 0; i < OPERATIONS; i++) {
        if (found == NULL && matches(method, operations[i].method, rest)) found = &operations[i];
    }
    const uint8_t *slash = found != NULL ? memchr(method.data, '/', method.size) : NULL;
    if (slash != NULL) *rest = slice_of(slash + 1, (size_t)(method.data + method.size - slash - 1));
    return found;
}

const struct operation *operation_of_path(struct slice path, struct slice *rest)
{
    for (size_t i = 0; i < OPERATIONS; i++) {
        if (matches(path, operations[i].path, rest)) return &operations[i];
    }
    return NULL;
}

const struct operation *operation_with_verb(const struct operation *operation, struct slice verb)
{
    while (operation != NULL && !slice_is_listed(verb, operation->verbs)) operation = operation_beside(operation);
    return operation;
}

const struct operation *operation_beside(const struct operation *operation)
{
    const struct operation *next = operation + 1;
    bool beside = next < operations + OPERATIONS && next->path != NULL && strcmp(next->path, operation->path) == 0;
    return beside ? next : NULL;
}

enum operation_access operation_access(const struct operation *operation)
{
    if (operation == NULL) return ACCESS_CLIENTS;
    if (operation->does == OPERATION_EVAL || operation->does == OPERATION_CANCEL) return ACCESS_LOCAL;
    return operation->does == OPERATION_ASKS && operation->asks != REQUEST_ADMIN ? ACCESS_CLIENTS : ACCESS_OPERATORS;
}

enum metrics_route operation_route(const struct operation *operation)
{
    if (operation == NULL) return METRICS_APP;
    return operation->does == OPERATION_ASKS ? metrics_route_of(operation->asks) : METRICS_NODE;
}

void operation_tell(void *node, const char *method, struct buffer *out)
{
    struct slice rest;
    const struct operation *operation = operation_of_method(slice_text(method), &rest);
    assert(operation != NULL && operation->does == OPERATION_TELLS);
    operation->tell(node, out);
}
