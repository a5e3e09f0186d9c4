/*
 * Supplies lua/moonclave/node/monitor/failing.lua, which finds the calls that keep failing, with
 * this node's counters and the findings of the other members.
 *
 * The health report must not wait for other nodes, so each node sends its findings without being
 * asked. They travel as a state note with the key `failing_calls`.
 */
#include "node/process/monitor/monitor.h"

#include "base/msgpack/mp.h"
#include "node/protocol/wire/wire.h"
#include "node/script/api/api.h"
#include "node/script/monitor.h"

#define SAMPLE_MS_MIN 1000

struct counters {
    struct buffer rows;
    uint32_t count;
    uint64_t generation; /* changes whenever the visited statistics start again from zero */
};

static void add_call(void *context, const char *kind, struct slice name, const struct stats *stats)
{
    struct counters *counters = context;
    if (stats->of[STAT_BUGS] == 0) return;
    struct mp_map map = mp_map_begin(&counters->rows);
    counters->count++;
    stats_put_call(&map, kind, name, stats);
    mp_put_u64(&map, "generation", counters->generation);
}

static void write_sample(struct node *node, struct buffer *out)
{
    const struct server_app *app = server_app(node->server);
    struct counters counters = {.generation = node->app_loads};
    fsm_each_stats(node->fsm, add_call, &counters);
    counters.generation = app->outlines;
    outline_each_stats(app->outline, add_call, &counters);
    struct mp_map map = mp_map_begin(out);
    mp_write_array(mp_put(&map, "calls"), counters.count);
    buffer_append_slice(out, buffer_slice(&counters.rows));
    mp_put_u64(&map, "now_ms", uv_now(&node->loop));
    mp_put_u64(&map, "wall_ms", net_wall_ms());
    buffer_deinit(&counters.rows);
}

void monitor_send_note(struct node *node, struct slice note)
{
    const struct raft_configuration *configuration = node_raft_status(node).configuration;
    const struct wire_frame frame = {WIRE_STATE_NOTE, .state_note = {note}};
    for (size_t i = 0; configuration != NULL && i < configuration->server_count; i++)
        (void)peers_send_frame(node, &configuration->servers[i].id, &frame);
}

void failing_poll(struct node *node)
{
    const uint64_t now_ms = uv_now(&node->loop);
    if (now_ms < node->failing_due_ms) return;
    /* The first sample marks the end of the commands that the node replays from its log. */
    if (node->failing_due_ms == 0 && !host_ready(node->host)) return;
    node->failing_due_ms = now_ms + SAMPLE_MS_MIN;
    struct buffer sample = {0}, note = {0};
    write_sample(node, &sample);
    if (monitor_vm_report(node->monitor_vm, "sample_failing", buffer_slice(&sample), &note))
        monitor_send_note(node, buffer_slice(&note));
    buffer_deinit(&sample);
    buffer_deinit(&note);
}

bool failing_receive_note(struct node *node, const struct raft_id *from, struct slice note)
{
    struct slice calls;
    if (!mp_map_get(note, "failing_calls", &calls)) return false;
    struct buffer message = {0};
    struct mp_map map = mp_map_begin(&message);
    mp_write_raw(mp_put(&map, "calls"), calls);
    mp_put_text(&map, "from", from->text);
    if (node->failing_due_ms != 0 && *host_member_address(node->host, from->text) != '\0')
        monitor_vm_call(node->monitor_vm, "receive_failing", buffer_slice(&message));
    buffer_deinit(&message);
    return true;
}
