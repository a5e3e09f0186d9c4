/*
 * What is asked, and what the answers mean: the contract with the machine, kept by registers.c (for
 * speed) and by any app given instead.
 *
 *   command ["append", {"key": 0..7, "pad": text, "value": v}]  ->  {"count": commands on the key,
 *   "index": ctx.index}
 *   query   ["get", {"key": k}]  ->  {"count": n, "last": value, "version": index of the newest
 *                                    command}
 *
 * Every value is unique, so a reply says exactly which commands the machine has seen, and no search
 * is needed.
 */
#include "native/sim/extension.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"

#include <inttypes.h>
#include <string.h>

#define STALE 50 /* permille of the queries */

static void make_ask(struct sim *sim, struct sim_ask *ask, bool query);
static void write_append(struct buffer *out, uint64_t value, uint64_t key, size_t padding);
static void write_get(struct buffer *out, uint64_t key);
static const struct workload_history *history_of(const struct extension_state *extension,
                                                 raft_index index, uint64_t key);
static void judge_append(struct sim_node *node, const struct sim_op *op, uint64_t number,
                         struct slice body, raft_index shown);
static void judge_get(struct sim_node *node, const struct sim_op *op, struct slice body);

/* The values are the operations' numbers, which are unique. */
void workload_turn(struct sim *sim, unsigned client, unsigned node)
{
    struct sim_ask ask = {0};
    make_ask(sim, &ask,
             world_chance(sim, STREAM_CLIENTS, sim->plan.queries) || operators_want_queries(sim));
    clients_ask(sim, &ask, client, node);
}

void workload_command(struct sim *sim, struct sim_ask *ask)
{
    make_ask(sim, ask, false);
}

static void make_ask(struct sim *sim, struct sim_ask *ask, bool query)
{
    struct sim_clients *clients = &sim->clients;
    struct buffer *body = &sim->extra->body;
    bool stale = world_chance(sim, STREAM_CLIENTS, STALE);
    bool lease = world_chance(sim, STREAM_CLIENTS, sim->plan.lease);
    bool large = world_chance(sim, STREAM_CLIENTS, sim->plan.large);
    size_t max = large ? 2000 : sim->plan.padding_max;
    uint64_t key = world_draw(sim, STREAM_CLIENTS, EXTENSION_KEYS);
    size_t padding = (size_t)world_draw(sim, STREAM_CLIENTS, max + 1);
    note_of(sim, clients->count + 1)->key = key;
    buffer_clear(body);
    if (query)
        write_get(body, key);
    else
        write_append(body, clients->count + 1, key, padding);
    ask->kind = query ? REQUEST_QUERY : REQUEST_COMMAND;
    ask->consistency = !query  ? CONSISTENCY_LINEARIZABLE
                       : stale ? CONSISTENCY_STALE
                       : lease ? CONSISTENCY_LEASE
                               : CONSISTENCY_LINEARIZABLE;
    ask->body = buffer_slice(body);
}

static void write_append(struct buffer *out, uint64_t value, uint64_t key, size_t padding)
{
    static const char fill[] = "0123456789abcdefghijklmnopqrstuv";
    mp_write_array(out, 2);
    mp_write_text(out, "append");
    mp_write_map(out, 3);
    mp_write_text(out, "key");
    mp_write_u64(out, key);
    mp_write_text(out, "pad");
    struct buffer text = {0};
    while (text.size < padding) {
        size_t left = padding - text.size;
        buffer_append(&text, fill, left < sizeof fill - 1 ? left : sizeof fill - 1);
    }
    mp_write_string(out, buffer_slice(&text));
    buffer_deinit(&text);
    mp_write_text(out, "value");
    mp_write_u64(out, value);
}

static void write_get(struct buffer *out, uint64_t key)
{
    mp_write_array(out, 2);
    mp_write_text(out, "get");
    mp_write_map(out, 1);
    mp_write_text(out, "key");
    mp_write_u64(out, key);
}

struct workload_note *note_of(const struct sim *sim, uint64_t number)
{
    struct extension_state *extension = sim->extra;
    while (extension->note_count <= number) {
        extension->notes = memory_grow(extension->notes, extension->note_count,
                                       &extension->note_capacity, sizeof *extension->notes);
        extension->notes[extension->note_count++] = (struct workload_note){0};
    }
    return &extension->notes[number];
}

void workload_applied(struct sim *sim, raft_index index, uint64_t number)
{
    struct workload_history *history = &sim->extra->history[note_of(sim, number)->key];
    history->items =
        memory_grow(history->items, history->count, &history->capacity, sizeof *history->items);
    history->items[history->count++] = (struct workload_write){index, number};
}

/* A key's commands as applied up to `index`. */
static const struct workload_history *history_of(const struct extension_state *extension,
                                                 raft_index index, uint64_t key)
{
    size_t era = 0;
    while (era < extension->era_count && extension->eras[era].until <= index)
        era++;
    return era < extension->era_count ? &extension->eras[era].history[key]
                                      : &extension->history[key];
}

/* The log index of the entry whose ctx.index this is. */
static raft_index index_of(const struct extension_state *extension, uint64_t fence)
{
    size_t era = extension->era_count;
    while (era > 0 && extension->eras[era - 1].next_offset > fence)
        era--;
    return era > 0 ? fence - extension->eras[era - 1].next_offset : fence;
}

/* The earlier history is kept for late answers. */
void workload_restored(struct sim *sim, const struct machine_entry *commit, raft_index backup)
{
    struct extension_state *extension = sim->extra;
    uint64_t highest =
        commit->index +
        (extension->era_count > 0 ? extension->eras[extension->era_count - 1].next_offset : 0);
    if (commit->fence_offset <= highest)
        violation_report(sim, NULL, "restored_whole",
                         "fences start again at %" PRIu64 ", after they had reached %" PRIu64,
                         commit->fence_offset, highest);
    struct workload_history now[EXTENSION_KEYS] = {0};
    for (unsigned key = 0; key < EXTENSION_KEYS; key++) {
        const struct workload_history *then = history_of(extension, backup, key);
        while (now[key].count < then->count && then->items[now[key].count].index <= backup)
            now[key].count++;
        now[key].capacity = now[key].count + 1;
        now[key].items = memory_zero(now[key].capacity, sizeof *now[key].items);
        if (now[key].count > 0)
            memcpy(now[key].items, then->items, now[key].count * sizeof *now[key].items);
    }
    extension->eras =
        memory_resize(extension->eras, extension->era_count + 1, sizeof *extension->eras);
    struct workload_era *era = &extension->eras[extension->era_count++];
    era->until = commit->index;
    era->next_offset = commit->fence_offset;
    memcpy(era->history, extension->history, sizeof era->history);
    memcpy(extension->history, now, sizeof now);
}

void workload_end(struct sim *sim)
{
    struct extension_state *extension = sim->extra;
    for (unsigned key = 0; key < EXTENSION_KEYS; key++)
        memory_free(extension->history[key].items);
    for (size_t i = 0; i < extension->era_count * EXTENSION_KEYS; i++)
        memory_free(extension->eras[i / EXTENSION_KEYS].history[i % EXTENSION_KEYS].items);
    memory_free(extension->eras);
    memory_free(extension->notes);
    buffer_deinit(&extension->body);
}

void workload_judge(struct sim_node *node, const struct sim_op *op, uint64_t number,
                    const struct reply *reply, raft_index shown)
{
    if (node->sim->options.workload) return; /* an app's workload judges its own replies */
    if (reply->code != ERROR_OK) {
        violation_report(node->sim, node, "reply_sound", "a sound request is answered %s",
                         error_name(reply->code));
    } else if (op->kind != REQUEST_QUERY) {
        judge_append(node, op, number, reply->body, shown);
    } else {
        judge_get(node, op, reply->body);
    }
}

static void judge_append(struct sim_node *node, const struct sim_op *op, uint64_t number,
                         struct slice body, raft_index shown)
{
    uint64_t index = 0, count = 0;
    const struct workload_history *history =
        history_of(node->sim->extra, shown, note_of(node->sim, op->first)->key);
    bool reported = mp_get_u64(body, "index", &index) && mp_get_u64(body, "count", &count);
    if (!reported || index_of(node->sim->extra, index) != shown || count == 0 ||
        count > history->count || history->items[count - 1].value != number) {
        violation_report(node->sim, node, "reply_true",
                         "command %" PRIu64 ", applied at %" PRIu64
                         ", is told to be number %" PRIu64 " of its key, at %" PRIu64,
                         number, shown, count, index);
    }
}

static void judge_get(struct sim_node *node, const struct sim_op *op, struct slice body)
{
    struct sim *sim = node->sim;
    uint64_t version = 0, count = 0, last = 0;
    if (!mp_get_u64(body, "version", &version) || !mp_get_u64(body, "count", &count) ||
        !mp_get_u64(body, "last", &last)) {
        violation_report(sim, node, "reply_true", "an answer to a query is malformed");
        return;
    }
    version = index_of(sim->extra, version);
    const struct workload_history *history =
        history_of(sim->extra, sim->clients.shown_at, note_of(node->sim, op->first)->key);
    bool begins =
        count <= history->count && (count == 0 || (history->items[count - 1].index <= version &&
                                                   history->items[count - 1].value == last));
    bool ends = count == history->count ||
                (count < history->count && history->items[count].index > version);
    if (version > sim->history.applied || !begins || !ends) {
        violation_report(sim, node, "reply_true",
                         "a query shows %" PRIu64 " commands up to version %" PRIu64
                         "; that is not the state there",
                         count, version);
    }
}
