/*
 * Connects lua/moonclave/node/monitor/invariants.lua, which decides when to check the app's
 * invariants, with the host's SELECTs and with the other members. Its notes travel as state notes
 * with the key `invariants`. An app that has any needs level 8, so every member knows that key.
 */
#include "node/process/monitor/monitor.h"

#include "base/msgpack/mp.h"
#include "node/host/requests/invariants.h"
#include "node/script/monitor.h"

static constexpr uint64_t STEP_MS = 500;

void invariants_load(struct node *node)
{
    struct slice statements;
    const bool has_any = mp_map_get(fsm_sql(node->fsm), "invariants", &statements);
    monitor_vm_call(node->monitor_vm, "set_invariants", has_any ? statements : (struct slice){});
    node->invariants_due_ms = has_any ? uv_now(&node->loop) : 0;
}

/* A set of tables is written as a signed integer, because Lua has no others. */
static void write_sample(struct node *node, const struct select_outcome *outcome,
                         struct buffer *out)
{
    const struct raft_configuration *configuration = node_raft_status(node).configuration;
    const struct host_invariant_view view = host_invariant_view(node->host);
    struct mp_map map = mp_map_begin(out);
    mp_put_u64(&map, "app_index", view.app_index);
    mp_put_u64(&map, "applied", view.applied);
    mp_put_boolean(&map, "can_read", view.can_read);
    mp_write_integer(mp_put(&map, "changed"), (int64_t)view.changed);
    mp_put_u64(&map, "generation", host_sql(node->host).generation);
    mp_put_text(&map, "id", node->options->id);
    mp_put_boolean(&map, "is_alone", configuration != nullptr && configuration->server_count == 1);
    mp_put_boolean(&map, "is_ready", host_ready(node->host));
    mp_put_boolean(&map, "leads", host_is_leader(node->host));
    mp_put_u64(&map, "now_ms", uv_now(&node->loop));
    if (outcome == nullptr) return;

    struct mp_map ended = mp_put_map(&map, "outcome");
    if (outcome->body.size > 0) mp_write_raw(mp_put(&ended, "body"), buffer_slice(&outcome->body));
    mp_put_boolean(&ended, "reads_clock", outcome->reads_clock);
    mp_write_integer(mp_put(&ended, "tables"), (int64_t)outcome->tables);
    mp_put_u64(&ended, "took_us", outcome->took_us);
}

void invariants_poll(struct node *node)
{
    struct select_outcome outcome = {};
    const bool has_ended = host_invariant_take(node->host, &outcome);
    const bool is_due =
        node->invariants_due_ms != 0 && uv_now(&node->loop) >= node->invariants_due_ms;
    if (!has_ended && !is_due) return;
    if (is_due) node->invariants_due_ms = uv_now(&node->loop) + STEP_MS;

    struct buffer sample = {}, step = {};
    struct slice part;
    write_sample(node, has_ended ? &outcome : nullptr, &sample);
    (void)monitor_vm_report(node->monitor_vm, "step_invariants", buffer_slice(&sample), &step);
    if (mp_map_get(buffer_slice(&step), "note", &part)) monitor_send_note(node, part);
    if (mp_get_string(buffer_slice(&step), "select", &part)) {
        host_invariant_start(node->host, part);
        net_request_iteration(node->net);
    }

    buffer_deinit(&outcome.body);
    buffer_deinit(&sample);
    buffer_deinit(&step);
}

bool invariants_receive_note(struct node *node, const struct raft_id *from, struct slice note)
{
    if (!mp_map_get(note, "invariants", &(struct slice){})) return false;
    if (*host_member_address(node->host, from->text) != '\0')
        monitor_vm_call(node->monitor_vm, "receive_invariants", note);
    return true;
}
