/* Pending requests are kept in an array of slots. The lower half of a request id is the number of
 * its slot, and the upper half counts the slot's uses. */
#include "node/server/pending.h"

#include "base/log.h"
#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "node/server/app_errors.h"
#include "node/server/internal.h"

#include <assert.h>

struct pending_slot {
    struct pending pending;
    struct pending_list *list;     /* null: the slot is free */
    LIST_ENTRY(pending_slot) link; /* in that list, or among the free slots */
    uint64_t request_id;           /* the upper half is odd, so the id is never 0 */
    uint64_t delegated_id;         /* see pending_delegate; 0: none */
    uint64_t wait_id;              /* see pending_set_wait; 0: none */
    bool interrupted;              /* see pending_interrupt */
    bool kept;                     /* see pending_keep */
    /* These describe the request if the app fails in it (app_errors.h). */
    enum request_kind kind;
    size_t head_size;
    uint8_t head[NAME_MAX_BYTES + 16]; /* the start of the body, which has the call's name */
    char log_id[LOG_ID_SIZE];
};

static void add_slot(struct server *server)
{
    struct pending_slot *slot = memory_alloc(sizeof *slot);
    *slot = (struct pending_slot){.request_id = UINT64_C(1) << 32 | server->pending.count};
    server->pending.slots = memory_grow(server->pending.slots, server->pending.count,
                                        &server->pending.capacity, sizeof(struct pending_slot *));
    server->pending.slots[server->pending.count++] = slot;
    LIST_INSERT_HEAD(&server->pending.free, slot, link);
}

/* Returns the slot of a request that must be waiting. */
static struct pending_slot *waiting_slot(const struct server *server, uint64_t request_id)
{
    assert((uint32_t)request_id < server->pending.count);
    struct pending_slot *slot = server->pending.slots[(uint32_t)request_id];
    assert(slot->list != NULL);
    assert(slot->request_id == request_id);
    return slot;
}

uint64_t pending_add(struct server *server, struct pending_list *list, struct pending pending)
{
    if (LIST_EMPTY(&server->pending.free)) add_slot(server);
    struct pending_slot *slot = LIST_FIRST(&server->pending.free);
    assert(slot->list == NULL);
    LIST_REMOVE(slot, link);
    slot->pending = pending;
    slot->list = list;
    slot->request_id += UINT64_C(2) << 32;
    slot->delegated_id = slot->wait_id = 0;
    slot->interrupted = slot->kept = false;
    slot->head_size = 0;
    slot->log_id[0] = 0;
    LIST_INSERT_HEAD(&list->slots, slot, link);
    list->count++;
    list->bytes += pending.bytes;
    server->metrics.pending++;
    return slot->request_id;
}

static void set_call(struct pending_slot *slot, const struct request *request)
{
    const struct slice body = request->body;
    slot->kind = request->kind;
    slot->head_size = body.size < sizeof slot->head ? body.size : sizeof slot->head;
    if (body.size > 0) memcpy(slot->head, body.data, slot->head_size);
}

void pending_set_call(struct server *server, uint64_t request_id, const struct request *request)
{
    set_call(waiting_slot(server, request_id), request);
}

void pending_set_log_id(struct server *server, uint64_t request_id, const char *log_id)
{
    memcpy(waiting_slot(server, request_id)->log_id, log_id, LOG_ID_SIZE);
}

void pending_pass(struct server *server, uint64_t request_id, const struct request *request)
{
    struct pending_slot *slot = waiting_slot(server, request_id);
    assert(slot->pending.reply != NULL);
    const bool ended = slot->list->ended;
    set_call(slot, request);
    host_submit(server->host, request_id, request);
    if (ended) host_client_ended(server->host, request_id);
}

uint64_t pending_submit(struct server *server, struct pending_list *list, struct pending pending,
                        const struct request *request)
{
    pending.bytes = request->body.size;
    const uint64_t request_id = pending_add(server, list, pending);
    pending_pass(server, request_id, request);
    return request_id;
}

void pending_delegate(struct server *server, uint64_t request_id, uint64_t delegated_id)
{
    struct pending_slot *slot = waiting_slot(server, request_id);
    slot->delegated_id = delegated_id;
    if (slot->list->ended) host_client_ended(server->host, delegated_id);
}

static void end_wait(struct server *server, uint64_t wait_id)
{
    if (pending_find(server, wait_id) == NULL) return;
    struct buffer body = {0};
    struct mp_map map = mp_map_begin(&body);
    mp_put_boolean(&map, "interrupted", true);
    host_cancel(server->host, wait_id);
    pending_reply(server, wait_id, &(struct reply){.body = buffer_slice(&body)});
    buffer_deinit(&body);
}

void pending_set_wait(struct server *server, uint64_t request_id, uint64_t wait_id)
{
    struct pending_slot *slot = waiting_slot(server, request_id);
    slot->wait_id = wait_id;
    if (slot->interrupted || slot->list->ended) end_wait(server, wait_id);
}

void pending_interrupt(struct server *server, uint64_t request_id)
{
    if (pending_find(server, request_id) == NULL) return;
    struct pending_slot *slot = waiting_slot(server, request_id);
    slot->interrupted = true;
    end_wait(server, slot->wait_id);
}

void pending_keep(struct server *server, uint64_t request_id)
{
    struct pending_slot *slot = waiting_slot(server, request_id);
    assert(slot->pending.cancel != NULL);
    assert(slot->pending.bytes == 0); /* No bytes move with the request to the orphans. */
    slot->kept = true;
}

const struct pending *pending_find(const struct server *server, uint64_t request_id)
{
    if ((uint32_t)request_id >= server->pending.count) return NULL;
    const struct pending_slot *slot = server->pending.slots[(uint32_t)request_id];
    return slot->list != NULL && slot->request_id == request_id ? &slot->pending : NULL;
}

struct pending pending_remove(struct server *server, uint64_t request_id)
{
    if (pending_find(server, request_id) == NULL) return (struct pending){0};
    struct pending_slot *slot = server->pending.slots[(uint32_t)request_id];
    assert(slot->list->count > 0);
    assert(slot->list->bytes >= slot->pending.bytes);
    slot->list->count--;
    slot->list->bytes -= slot->pending.bytes;
    slot->list = NULL;
    LIST_REMOVE(slot, link);
    LIST_INSERT_HEAD(&server->pending.free, slot, link);
    server->metrics.pending--;
    return slot->pending;
}

void pending_reply(struct server *server, uint64_t request_id, const struct reply *reply)
{
    const struct pending pending = pending_remove(server, request_id);
    if (pending.reply == NULL) return;
    /* A free slot keeps its contents until the next request is added. */
    const struct pending_slot *slot = server->pending.slots[(uint32_t)request_id];
    struct slice name;
    if ((reply->code != ERROR_OK || slot->kind == REQUEST_LIVE) &&
        call_name(slice_of(slot->head, slot->head_size), &name))
        app_errors_note_reply(server, slot->kind, name, slice_text(slot->log_id), reply);
    pending.reply(&pending, reply);
}

void pending_cancel_all(struct server *server, struct pending_list *list)
{
    while (!LIST_EMPTY(&list->slots)) {
        struct pending_slot *slot = LIST_FIRST(&list->slots);
        if (slot->kept && list != &server->orphans) {
            LIST_REMOVE(slot, link);
            list->count--;
            slot->list = &server->orphans;
            LIST_INSERT_HEAD(&slot->list->slots, slot, link);
            slot->list->count++;
            pending_interrupt(server, slot->request_id);
            slot->pending.cancel(slot->pending.owner);
            continue;
        }

        const uint64_t request_id = slot->request_id, wait_id = slot->wait_id;
        host_client_ended(server->host, slot->delegated_id);
        const struct pending pending = pending_remove(server, request_id);
        if (pending.cancel != NULL) pending.cancel(pending.owner);
        host_cancel(server->host, request_id);
        end_wait(server, wait_id);
    }

    assert(list->count == 0);
    assert(list->bytes == 0);
}

void pending_client_ended(struct server *server, struct pending_list *list)
{
    list->ended = true;
    for (const struct pending_slot *slot = LIST_FIRST(&list->slots); slot != NULL;
         slot = LIST_NEXT(slot, link)) {
        host_client_ended(server->host,
                          slot->delegated_id != 0 ? slot->delegated_id : slot->request_id);
        pending_interrupt(server, slot->request_id);
    }
}

const struct reply *server_error(struct server *server, enum error_code code, const char *message)
{
    buffer_clear(&server->error_body);
    reply_write_error(&server->error_body, code, message);
    server->error = (struct reply){code, .body = buffer_slice(&server->error_body)};
    return &server->error;
}
