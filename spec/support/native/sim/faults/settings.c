/*
 * Settings that change during the run. In a quarter of the seeds operators change settings now and
 * then, those of the cluster or of one node, through any node that is up, by one request or two at
 * the same moment.
 *
 * The settings in force are computed a second time here, along the one history of applied entries:
 * a SETTINGS entry changes them, unless value_bytes_max would exceed query_memory_max. Every host
 * and every machine must use exactly these settings at every index, and a snapshot must bring them.
 */
#include "native/sim/extension.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "replicated/replica/system.h"

#include <assert.h>
#include <inttypes.h>

#define TWICE 500 /* permille: two requests at once, perhaps to two nodes */

/* The values that a setting may get: one of these, or so many halves of the plan's value. */
static const struct option {
    const char *name;
    bool halves;
    uint64_t values[4];
} options[] = {
    {"command_steps_max", true, {2, 3, 4, 20}},
    {"query_memory_max", true, {1, 2, 2, 4}},
    {"value_bytes_max", false, {16 << 20, 32 << 20, 200 << 20, 300 << 20}},
    {"value_bytes_max", false, {16 << 20, 100 << 20, 256 << 20, 300 << 20}},
    {"session_timeout_ms", true, {1, 2, 2, 4}},
    {"session_window", false, {1, 3, 8, 128}},
    {"sessions_max", false, {2, 10000, 10000, 10000}},
    {"session_bytes_max", false, {1024, 65536, 268435456, 268435456}},
    {"idempotency_min_ms", true, {1, 2, 3, 4}},
    {"idempotency_max_ms", false, {1000, 10000, 86400000, 86400000}},
    {"idempotency_bytes_max", false, {1024, 4096, 67108864, 67108864}},
    {"snapshot_log_bytes", false, {1, 500, 2000, 50000}},
    {"trailing_entries", false, {0, 1, 20, 1000}},
    {"trailing_bytes", false, {0, 300, 2000, 67108864}},
    {"snapshot_chunk_bytes", true, {2, 2, 3, 8}},
    {"snapshot_window", false, {1, 2, 8, 64}},
    {"append_window", false, {1, 2, 4, 128}},
    {"log_cache_bytes_max", false, {0, 400, 5000, 67108864}},
    {"uncommitted_bytes_max", false, {4096, 8388608, 67108864, 67108864}},
    {"follower_reads", false, {0, 1, 0, 1}},
    {"waiting_requests_max", false, {2, 1000, 100000, 100000}},
    {"heartbeat_ms", true, {1, 2, 2, 4}}, /* needs a restart */
};
#define OPTIONS (sizeof options / sizeof *options)

/* ---- who changes them ---- */

/* Nodes may have different settings, as during a rolling restart. Each process draws those that
 * promises to a leader depend on. No election timeout is shorter than the plan's, on which
 * heartbeats and faults are based. */
struct settings settings_draw_for_boot(struct sim *sim)
{
    struct settings settings = sim->plan.settings;
    if (!sim->extra->drawn.mixed) return settings;
    settings.election_timeout_ms =
        (sim->plan.election_us + world_draw(sim, STREAM_BOOT_SETTINGS, 2) * sim->plan.election_us) /
        1000;
    if (world_chance(sim, STREAM_BOOT_SETTINGS, 250)) settings.lease_reads = 0;
    return settings;
}

void settings_schedule(struct sim *sim)
{
    if (sim->extra->drawn.settings_us == 0) return;
    world_push(&sim->world, world_draw(sim, STREAM_SETTINGS, sim->extra->drawn.settings_us),
               EVENT_EXTENSION, 0)
        ->number = EXTENSION_SETTINGS;
}

/* The settings of a request are mostly of one scope. A request that mixes scopes is rejected. */
static void send_change(struct sim *sim)
{
    struct sim_admin_request admin = {.action = ACTION_CONFIG};
    struct sim_new_settings *change = &admin.change;
    unsigned wanted = 1 + (unsigned)world_draw(sim, STREAM_SETTINGS, SIM_CHANGES);
    bool mixed = world_chance(sim, STREAM_SETTINGS, 50);
    for (unsigned tries = 0; change->count < wanted && tries < 20; tries++) {
        const struct option *option = &options[world_draw(sim, STREAM_SETTINGS, OPTIONS)];
        const struct setting_row *row = settings_find(option->name);
        uint64_t value = option->values[world_draw(sim, STREAM_SETTINGS, 4)];
        assert(row != NULL);
        if (option->halves) value = value * settings_get(&sim->plan.settings, row) / 2;
        if (value < row->min) value = row->min;
        if (change->count > 0 &&
            (row == change->rows[0] || (row->scope != change->rows[0]->scope && !mixed)))
            continue;
        change->rows[change->count] = row;
        change->values[change->count++] = value;
    }
    sim_admin_send_anywhere(sim, STREAM_SETTINGS, admin);
}

void settings_on_event(struct sim *sim)
{
    if (sim->phase != PHASE_SAFETY) return;
    bool twice = world_chance(sim, STREAM_SETTINGS, TWICE);
    send_change(sim);
    if (twice) send_change(sim);
    settings_schedule(sim);
}

/* Writes {name: value}. A client's keys need not be sorted. */
void settings_write_request(const struct sim_new_settings *change, struct buffer *out)
{
    struct mp_map map = mp_map_begin(out);
    mp_put_boolean(&map, "experimental", true);
    for (unsigned i = 0; i < change->count; i++)
        mp_put_u64(&map, change->rows[i]->name, change->values[i]);
}

/* ---- what is in force ---- */

void settings_entry_seen(struct sim *sim, const struct raft_entry *entry)
{
    struct sim_settings *settings = &sim->extra->settings;
    struct error error;
    settings->seen = memory_grow(settings->seen, settings->seen_count, &settings->seen_capacity,
                                 sizeof *settings->seen);
    struct sim_change *seen = &settings->seen[settings->seen_count++];
    *seen = (struct sim_change){.index = entry->index, .term = entry->term};
    if (settings_payload_decode(entry->payload.bytes, &seen->change, &error) != ERROR_OK ||
        seen->change.count == 0)
        violation_report(sim, NULL, "settings_sound",
                         "index %" PRIu64 " changes settings and says nothing", entry->index);
}

static const struct sim_change *seen_at(const struct sim *sim, raft_index index, raft_term term)
{
    for (size_t i = sim->extra->settings.seen_count; i > 0; i--) {
        const struct sim_change *seen = &sim->extra->settings.seen[i - 1];
        if (seen->index == index && seen->term == term) return seen;
    }
    return NULL;
}

static bool is_allowed(const struct settings *before, const struct settings *after)
{
    bool touched = before->value_bytes_max != after->value_bytes_max ||
                   before->query_memory_max != after->query_memory_max;
    return !touched || after->value_bytes_max <= after->query_memory_max;
}

void settings_follow(struct sim *sim, raft_index index, raft_term term)
{
    struct sim_settings *settings = &sim->extra->settings;
    const struct sim_change *seen = seen_at(sim, index, term);
    struct settings before = *settings_in_force_after(sim, index), after = before;
    assert(seen != NULL); /* check_entry_seen has seen it */
    settings_change_apply(&seen->change, &after);
    if (!is_allowed(&before, &after)) {
        COUNT(sim, settings_rejected);
        return;
    }
    COUNT(sim, settings_changed);
    settings->moments = memory_grow(settings->moments, settings->moment_count,
                                    &settings->moment_capacity, sizeof *settings->moments);
    settings->moments[settings->moment_count++] = (struct sim_in_force){index, after};
}

const struct settings *settings_in_force_after(const struct sim *sim, raft_index index)
{
    for (size_t i = sim->extra->settings.moment_count; i > 0; i--) {
        if (sim->extra->settings.moments[i - 1].index <= index)
            return &sim->extra->settings.moments[i - 1].settings;
    }
    return &sim->plan.settings;
}

/* ---- what must hold ---- */

/* Compares the replicated settings that `who` uses with those in force after `index`. */
static void check_in_force(const struct sim_node *node, const struct settings *own,
                           raft_index index, const char *invariant, const char *who)
{
    const struct settings *wanted = settings_in_force_after(node->sim, index);
    unsigned count;
    const struct setting_row *rows = settings_rows(&count);
    for (unsigned i = 0; i < count; i++) {
        uint64_t has = settings_get(own, &rows[i]), should = settings_get(wanted, &rows[i]);
        if (rows[i].scope != SETTING_REPLICATED || has == should) continue;
        breach(node->sim, node, invariant,
               "%s has %s = %" PRIu64 " at index %" PRIu64 "; the entries up to there say %" PRIu64,
               who, rows[i].name, has, index, should);
    }
}

void check_settings(const struct sim_node *node, raft_index applied)
{
    check_in_force(node, host_settings(node->host), applied, "settings_agree", "its host");
}

void check_budget(const struct sim_node *node, raft_index index)
{
    check_in_force(node, &node->extra->machine.settings, index - 1, "budget_agrees", "its machine");
}

static bool has(const struct settings *settings, const struct sim_new_settings *change)
{
    for (unsigned i = 0; i < change->count; i++) {
        if (settings_get(settings, change->rows[i]) != change->values[i]) return false;
    }
    return true;
}

/* A node's own settings are in force when it says so; the cluster's, once the reported index is
 * applied. */
void settings_judge(struct sim_node *node, struct sim_admin_request *admin,
                    const struct reply *reply)
{
    struct slice found;
    const struct sim_new_settings *change = &admin->change;
    bool mixed = change->count > 1 && change->rows[1]->scope != change->rows[0]->scope;
    bool own = change->rows[0]->scope == SETTING_NODE, sound = !mixed && change->count > 0;
    if (own) {
        sound = sound && mp_map_get(reply->body, "id", &found) &&
                has(host_settings(node->host), change);
        COUNT(node->sim, settings_of_nodes);
    } else {
        sound = sound && mp_get_u64(reply->body, "index", &admin->taken_index);
    }
    if (sound) return;
    violation_report(node->sim, node, "admin_reply_true",
                     "%s is reported to be %" PRIu64 ", and is not", change->rows[0]->name,
                     change->values[0]);
}

void settings_judge_end(struct sim *sim, const struct sim_admin_request *admin)
{
    if (admin->outcome != OUTCOME_ANSWERED || admin->change.rows[0]->scope == SETTING_NODE) return;
    raft_index index = admin->taken_index;
    raft_term term = index < sim->extra->ledger.record_count
                         ? sim->extra->ledger.records[index].committed_term
                         : 0;
    const struct sim_change *seen = seen_at(sim, index, term);
    bool same = seen != NULL && seen->change.count == admin->change.count &&
                has(&seen->change.values, &admin->change) &&
                has(settings_in_force_after(sim, index), &admin->change);
    if (same) return;
    violation_report(sim, NULL, "admin_reply_true",
                     "%s is reported to be %" PRIu64 " from index %" PRIu64 " on, and is not",
                     admin->change.rows[0]->name, admin->change.values[0], index);
}
