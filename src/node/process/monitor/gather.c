/*
 * Reports that one node gathers from all members, such as GET /v1/errors.
 *
 * The node sends a REPORT_REQUEST frame to the other members, and waits briefly for their
 * REPORT_REPLY frames. This needs no leader. A member that does not reply in time is listed as
 * unanswered. Clients that ask during a round share its result.
 */
#include "node/process/monitor/monitor.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "node/protocol/wire/wire.h"
#include "node/script/monitor.h"

#include <assert.h>
#include <string.h>

#define TIMEOUT_MS 1000

/* `method` is that of a row in node/server/operations.c. The other two name functions of
 * moonclave.node.monitor: `part` returns this node's part, and `merge` makes the reply from
 * {"nodes": {ID: part}, "unanswered": [ID]}. `write_input` appends the argument of `part`, and may
 * be null. */
static const struct {
    const char *method, *part, *merge;
    bool (*write_input)(void *node, struct buffer *out);
} reports[] = {
    {"cluster/errors", "errors", "merge_errors", NULL},
    {"cluster/traffic", "traffic", "merge_traffic", stats_write},
    {"cluster/log", "log", "merge_log", recent_log_write},
};
#define REPORTS (sizeof reports / sizeof *reports)

struct part {
    struct raft_id id;
    bool is_awaited;
    struct buffer value; /* empty: the member has not answered */
};

struct round {
    struct node *node;
    size_t report;
    uint64_t number; /* distinguishes the replies to this round from late ones */
    uv_timer_t timer;
    struct buffer waiting; /* the request ids of clients, each a uint64_t */
    struct part *parts;    /* this node's part is the first */
    size_t part_count;     /* 0: no round is in progress */
};

struct gather {
    struct round rounds[REPORTS];
};

static struct round *round_of(const struct node *node, struct slice method)
{
    for (size_t i = 0; i < REPORTS; i++) {
        if (slice_is(method, reports[i].method)) return &node->gather->rounds[i];
    }
    return NULL;
}

/* Fills `out` with this node's part, or leaves it empty if that fails. */
static void write_own_part(const struct round *round, struct buffer *out)
{
    struct buffer input = {0};
    if (reports[round->report].write_input != NULL)
        reports[round->report].write_input(round->node, &input);
    if (!monitor_vm_report(round->node->monitor_vm, reports[round->report].part,
                           buffer_slice(&input), out))
        buffer_clear(out);
    buffer_deinit(&input);
}

static void write_parts(const struct round *round, struct buffer *out)
{
    const struct part *end = round->parts + round->part_count;
    uint32_t answered = 0;
    for (const struct part *part = round->parts; part < end; part++)
        answered += part->value.size > 0;
    struct mp_map map = mp_map_begin(out);
    mp_write_map(mp_put(&map, "nodes"), answered);
    for (const struct part *part = round->parts; part < end; part++) {
        if (part->value.size == 0) continue;
        mp_write_string(out, slice_text(part->id.text));
        mp_write_raw(out, buffer_slice(&part->value));
    }
    mp_write_array(mp_put(&map, "unanswered"), (uint32_t)round->part_count - answered);
    for (const struct part *part = round->parts; part < end; part++) {
        if (part->value.size == 0) mp_write_string(out, slice_text(part->id.text));
    }
}

static void free_parts(struct round *round)
{
    while (round->part_count > 0)
        buffer_deinit(&round->parts[--round->part_count].value);
    memory_free(round->parts);
    round->parts = NULL;
}

/* The round ends before its clients are answered, because a reply may lead to the next one. */
static void end_round(uv_timer_t *timer)
{
    struct round *round = timer->data;
    struct buffer waiting = round->waiting, parts = {0}, out = {0};
    round->waiting = (struct buffer){0};

    write_own_part(round, &round->parts[0].value);
    write_parts(round, &parts);
    free_parts(round);

    enum error_code code = ERROR_OK;
    if (!monitor_vm_report(round->node->monitor_vm, reports[round->report].merge,
                           buffer_slice(&parts), &out)) {
        code = ERROR_INTERNAL;
        buffer_clear(&out);
        reply_write_error(&out, code, "the report has failed: see the node's log");
    }

    for (uint64_t at = 0, id; at < waiting.size; at += sizeof id) {
        memcpy(&id, waiting.data + at, sizeof id);
        pending_reply(round->node->server, id, &(struct reply){code, .body = buffer_slice(&out)});
    }

    buffer_deinit(&waiting);
    buffer_deinit(&parts);
    buffer_deinit(&out);
}

static void end_if_complete(struct round *round)
{
    for (size_t i = 0; i < round->part_count; i++) {
        if (round->parts[i].is_awaited) return;
    }
    uv_timer_start(&round->timer, end_round, 0, 0);
}

void gather_begin(void *context, const char *method, uint64_t request_id)
{
    struct node *node = context;
    struct round *round = round_of(node, slice_text(method));
    assert(round != NULL);
    buffer_append(&round->waiting, &request_id, sizeof request_id);
    if (round->part_count > 0) return;

    const struct raft_configuration *members = node_raft_status(node).configuration;
    const size_t count = members != NULL ? members->server_count : 0;
    const struct wire_frame frame = {WIRE_REPORT_REQUEST,
                                     .report = {slice_text(method), .round = ++round->number}};

    round->parts = memory_zero(count + 1, sizeof *round->parts);
    round->parts[round->part_count++].id = raft_id_of(node->options->id);
    for (size_t i = 0; i < count; i++) {
        const struct raft_id *id = &members->servers[i].id;
        if (raft_id_equal(id, &round->parts[0].id)) continue;
        round->parts[round->part_count++] =
            (struct part){*id, .is_awaited = peers_send_frame(node, id, &frame)};
    }

    uv_timer_start(&round->timer, end_round, TIMEOUT_MS, 0);
    end_if_complete(round);
}

void gather_receive_request(struct node *node, const struct raft_id *from,
                            const struct wire_frame *request)
{
    const struct round *round = round_of(node, request->report.method);
    if (round == NULL) return; /* The report belongs to a later release. */
    struct buffer part = {0};
    write_own_part(round, &part);
    struct wire_frame reply = {WIRE_REPORT_REPLY, .report = request->report};
    reply.report.part = buffer_slice(&part);
    if (part.size > 0 && part.size <= WIRE_REPORT_MAX) (void)peers_send_frame(node, from, &reply);
    buffer_deinit(&part);
}

void gather_receive_reply(struct node *node, const struct raft_id *from,
                          const struct wire_frame *reply)
{
    struct round *round = round_of(node, reply->report.method);
    if (round == NULL || round->number != reply->report.round) return;
    for (size_t i = 0; i < round->part_count; i++) {
        struct part *part = &round->parts[i];
        if (!part->is_awaited || !raft_id_equal(&part->id, from)) continue;
        part->is_awaited = false;
        buffer_append_slice(&part->value, reply->report.part);
        end_if_complete(round);
    }
}

void gather_open(struct node *node)
{
    node->gather = memory_zero(1, sizeof *node->gather);
    for (size_t i = 0; i < REPORTS; i++) {
        struct round *round = &node->gather->rounds[i];
        *round = (struct round){.node = node, .report = i};
        uv_timer_init(&node->loop, &round->timer);
        round->timer.data = round;
    }
}

void gather_close(struct node *node)
{
    for (size_t i = 0; i < REPORTS; i++) {
        struct round *round = &node->gather->rounds[i];
        free_parts(round);
        buffer_deinit(&round->waiting);
        uv_close((uv_handle_t *)&round->timer, NULL);
    }
}
