/* An array of slots. A request id is the number of a slot and how often it was used, so a lookup is one access. */
#include "server/pending.h"

#include "base/memory.h"
#include "server/internal.h"

#include <assert.h>

struct pending_slot {
    struct pending pending;
    struct pending_list *list;
    uint32_t next, previous; /* slot + 1 in the list; `next` also links the free slots */
    uint32_t uses;           /* odd while the slot is taken */
};

static uint32_t take_slot(struct server *server)
{
    if (server->pending.free != 0) {
        uint32_t at = server->pending.free - 1;
        server->pending.free = server->pending.slots[at].next;
        return at;
    }
    server->pending.slots = memory_grow(server->pending.slots, server->pending.count, &server->pending.capacity,
                                        sizeof *server->pending.slots);
    server->pending.slots[server->pending.count].uses = 0;
    return (uint32_t)server->pending.count++;
}

/* Frees the slot, and returns the request that it held. */
static struct pending release_slot(struct server *server, uint32_t at)
{
    struct pending_slot *slots = server->pending.slots, *slot = &slots[at];
    assert(slot->list->count > 0);
    slot->list->count--;
    if (slot->previous != 0)
        slots[slot->previous - 1].next = slot->next;
    else
        slot->list->first = slot->next;
    if (slot->next != 0) slots[slot->next - 1].previous = slot->previous;
    slot->uses++;
    slot->next = server->pending.free;
    server->pending.free = at + 1;
    server->metrics.pending--;
    return slot->pending;
}

static uint64_t id_of(const struct server *server, uint32_t at)
{
    return (uint64_t)server->pending.slots[at].uses << 32 | at;
}

uint64_t pending_add(struct server *server, struct pending_list *list, struct pending pending)
{
    uint32_t at = take_slot(server);
    struct pending_slot *slots = server->pending.slots;
    slots[at] = (struct pending_slot){pending, list, .next = list->first, .uses = slots[at].uses + 1};
    if (list->first != 0) slots[list->first - 1].previous = at + 1;
    list->first = at + 1;
    list->count++;
    server->metrics.pending++;
    return id_of(server, at);
}

void pending_submit(struct server *server, struct pending_list *list, struct pending pending,
                    const struct request *request)
{
    host_submit(server->host, pending_add(server, list, pending), request);
}

const struct pending *pending_find(const struct server *server, uint64_t request_id)
{
    uint32_t at = (uint32_t)request_id, uses = (uint32_t)(request_id >> 32);
    if (at >= server->pending.count || server->pending.slots[at].uses != uses || uses % 2 == 0) return NULL;
    return &server->pending.slots[at].pending;
}

void pending_reply(struct server *server, uint64_t request_id, const struct reply *reply)
{
    if (pending_find(server, request_id) == NULL) return;
    const struct pending pending = release_slot(server, (uint32_t)request_id);
    pending.reply(&pending, reply);
}

void pending_remove(struct server *server, uint64_t request_id)
{
    if (pending_find(server, request_id) != NULL) release_slot(server, (uint32_t)request_id);
}

void pending_cancel_all(struct server *server, struct pending_list *list)
{
    while (list->first != 0) {
        uint64_t request_id = id_of(server, list->first - 1);
        const struct pending pending = release_slot(server, list->first - 1);
        if (pending.cancel != NULL) pending.cancel(pending.owner);
        host_cancel(server->host, request_id);
    }
}

const struct reply *server_error(struct server *server, enum error_code code, const char *message)
{
    buffer_clear(&server->error_body);
    reply_write_error(&server->error_body, code, message);
    server->error = (struct reply){code, buffer_slice(&server->error_body)};
    return &server->error;
}
