/*
 * How many clients there may be (clients_max), and which one makes room for another.
 *
 * A connection that has been idle for YIELDS_MS makes room for a new one, the longest idle first. If none is,
 * RESERVED more are accepted, but only for operators' requests. So clients, idle or busy, cannot keep out
 * `health`, /readyz or `remove`. A new connection's purpose is unknown until its first request, so idle ones make
 * room for the next one at once. With a secret, so do unauthenticated connections.
 *
 * Other nodes are not counted here, and no client takes their place.
 */
#include "server/operations.h"

#include "base/types/batch.h"
#include "base/msgpack/mp.h"

#include <assert.h>

#define YIELDS_MS 10000
#define RESERVED  16

/* `strangers`: only unauthenticated connections. */
static struct place *longest_idle(const struct node *node, bool reserved, bool strangers, uint64_t *since_ms)
{
    struct place *longest = NULL;
    *since_ms = UINT64_MAX;
    for (struct place *at = node->places.newest; at != NULL; at = at->next) {
        if (strangers && at->access.role > ROLE_ANYBODY) continue;
        uint64_t idle_ms = at->reserved == reserved ? at->idle_since_ms(at->context) : 0;
        if (idle_ms == 0 || idle_ms >= *since_ms) continue;
        longest = at;
        *since_ms = idle_ms;
    }
    return longest;
}

/* Closes the longest idle connection, if it has been idle for long enough. With a secret, unauthenticated connections
 * are closed first, and at once. */
static bool make_room(struct node *node, bool reserved, uint64_t idle_ms)
{
    struct places *places = &node->places;
    uint64_t now_ms = net_turn_ms(node->net), since_ms;
    struct place *place = guard_asks(node) ? longest_idle(node, reserved, true, &since_ms) : NULL;
    if (place != NULL)
        idle_ms = 0;
    else if (!reserved && now_ms < places->look_ms)
        return false;
    else
        place = longest_idle(node, reserved, false, &since_ms);
    if (place != NULL && now_ms - since_ms >= idle_ms) {
        size_t before = places->count;
        place->vacate(place->context);
        assert(places->count == before - 1);
        return true;
    }
    /* No connection can have been idle for long enough before then, so a burst of new clients does not cost one search
     * each. */
    if (!reserved) places->look_ms = (place != NULL ? since_ms : now_ms) + idle_ms;
    return false;
}

bool place_take(struct node *node, struct place *place)
{
    struct places *places = &node->places;
    bool full = places->count >= node->clients_max && !make_room(node, false, YIELDS_MS);
    if (full && node_may_log(node, &places->full, NULL))
        log_write(LOG_LEVEL_WARN, "net",
                  "there are already %zu clients (clients_max, or fewer where the limit of open "
                  "files is low): new clients can make only operators' requests",
                  places->count);
    if (full && places->count >= node->clients_max + RESERVED && !make_room(node, true, 0)) return false;
    place->reserved = full;
    place->next = places->newest;
    place->back = &places->newest;
    if (place->next != NULL) place->next->back = &place->next;
    places->newest = place;
    places->count++;
    return true;
}

void place_leave(struct node *node, struct place *place)
{
    *place->back = place->next;
    if (place->next != NULL) place->next->back = place->back;
    node->places.count--;
}

void places_close(struct node *node)
{
    struct place *place;
    while ((place = node->places.newest) != NULL) place->vacate(place->context);
}

static enum error_code check_role(struct node *node, const struct access *access, enum role needed, struct slice asked,
                                  struct slice from, struct error *error)
{
    if (access->role >= needed) return ERROR_OK;
    guard_note(node, EVENT_DENIED, access->name, asked, from);
    if (access->role == ROLE_ANYBODY)
        return error_set(error, ERROR_UNAUTHORIZED, "this needs a token with the role %s: `moonclave token` makes one",
                         role_name(needed));
    return error_set(error, ERROR_FORBIDDEN, "this needs the role %s, and the token of %s has %s", role_name(needed),
                     access->name, role_name(access->role));
}

enum error_code place_admits(struct node *node, struct place *place, const struct operation *operation,
                             enum role needed, struct slice asked, struct slice from, struct error *error)
{
    enum operation_access access = operation_access(operation);
    assert(needed != ROLE_UNSET);
    if (node->places.count <= node->clients_max) place->reserved = false; /* others have left */
    guard_review(node, place);
    if (check_role(node, &place->access, needed, asked, from, error) != ERROR_OK) return error->code;
    bool has_secret = place->access.role >= ROLE_ADMIN && place->access.until_s == 0;
    if (!node->caught_up && !has_secret && (access == ACCESS_CLIENTS || needed > ROLE_READ))
        return error_set(error, ERROR_UNAVAILABLE,
                         "this node has not caught up since its start, and cannot tell yet "
                         "what a token allows: try again, or use the cluster's secret");
    bool acts = needed >= ROLE_OPERATE && (operation == NULL || operation->does != OPERATION_BACKUP_READ);
    if (acts && guard_asks(node)) guard_note(node, EVENT_AUDIT, place->access.name, asked, from);
    if (place->local) return ERROR_OK;
    if (access == ACCESS_LOCAL)
        return error_set(error, ERROR_UNAUTHORIZED, "Lua runs on a node only over the unix socket in its data folder");
    if (place->reserved && access != ACCESS_OPERATORS)
        return error_set(error, ERROR_OVERLOADED,
                         "this node has reached its client limit (clients_max): only "
                         "operators' requests are served");
    return ERROR_OK;
}

enum error_code place_may_call(struct node *node, const struct access *access, const struct request *request,
                               struct slice from, struct error *error)
{
    struct mp_reader reader = mp_reader_of(request->body);
    struct slice name;
    uint32_t two;
    bool called = request->kind == REQUEST_COMMAND || request->kind == REQUEST_KEYED || request->kind == REQUEST_QUERY;
    if (!called || !mp_read_array(&reader, &two) || !mp_read_string(&reader, &name)) return ERROR_OK;
    if (place_may_name(node, access, name, from, error) != ERROR_OK) return error->code;
    /* Only the Redis port tells a command which names its client may not call. */
    enum role highest = outline_access_max(node->outline);
    if (access->role >= highest || !fsm_dispatches(node->fsm, name)) return ERROR_OK;
    guard_note(node, EVENT_DENIED, access->name, name, from);
    return error_set(error, ERROR_FORBIDDEN,
                     "%.*s can run other commands, so it needs the highest role in api.access, "
                     "which is %s: use such a token, or the Redis port",
                     (int)name.size, (const char *)name.data, role_name(highest));
}

enum error_code place_may_name(struct node *node, const struct access *access, struct slice name, struct slice from,
                               struct error *error)
{
    if (access->role >= ROLE_ADMIN) return ERROR_OK; /* no app can require a higher role */
    if (slice_equal(name, slice_text(BATCH_NAME)))   /* it can call any name */
        return check_role(node, access, ROLE_ADMIN, name, from, error);
    if (node->api_loading || node->load_due)
        return error_set(error, ERROR_UNAVAILABLE,
                         "api.lua is loading, so the roles that it requires are not known "
                         "yet: try again");
    if (node->api_failed)
        return error_set(error, ERROR_SCRIPT,
                         "api.lua does not load on this node, so the roles that it requires are "
                         "not known: see the node's log");
    return check_role(node, access, outline_access(node->outline, name), name, from, error);
}
