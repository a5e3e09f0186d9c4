/*
 * GET /v1/app/stats: the calls of each command, query and route on this node, and the sizes of the
 * state's tables. This file also feeds the history of requests (monitor/traffic.lua).
 *
 * These names become labels of metrics, and the role `read` sees them. So each of them comes from
 * the app's source. A key of the state that a client has made up is not listed.
 */
#include "node/process/monitor/monitor.h"

#include "base/msgpack/mp.h"
#include "node/script/api/api.h"
#include "node/script/monitor.h"
#include "replicated/state/state.h"

#include <ctype.h>

#define ROOT_KEYS_MAX 100 /* a root with more keys is itself a table of records */

struct rows {
    struct buffer bytes;
    uint32_t count;
};

static void move_rows(struct rows *rows, struct buffer *out)
{
    mp_write_array(out, rows->count);
    buffer_append_slice(out, buffer_slice(&rows->bytes));
    buffer_deinit(&rows->bytes);
}

void stats_put_call(struct mp_map *map, const char *kind, struct slice name,
                    const struct stats *stats)
{
    mp_put_u64(map, "bugs", stats->of[STAT_BUGS]);
    mp_put_u64(map, "calls", stats->of[STAT_CALLS]);
    mp_put_u64(map, "errors", stats->of[STAT_ERRORS]);
    mp_put_text(map, "kind", kind);
    mp_put_u64(map, "longest_us", stats->of[STAT_LONGEST_NS] / 1000);
    mp_write_string(mp_put(map, "name"), name);
    mp_put_u64(map, "rejections", stats->of[STAT_REJECTIONS]);
    mp_put_u64(map, "time_us", stats->of[STAT_TIME_NS] / 1000);
}

static void add_calls(void *context, const char *kind, struct slice name, const struct stats *stats)
{
    struct rows *rows = context;
    struct mp_map map = mp_map_begin(&rows->bytes);
    rows->count++;
    stats_put_call(&map, kind, name, stats);
}

static bool has_name(struct slice text, struct slice word)
{
    if (text.size == 0 || word.size == 0 || !(isalpha(*word.data) || *word.data == '_'))
        return false;
    const uint8_t *end = text.data + text.size;
    for (const uint8_t *at = text.data;
         (at = memmem(at, (size_t)(end - at), word.data, word.size)) != NULL; at++) {
        bool begins = at == text.data || !(isalnum(at[-1]) || at[-1] == '_');
        if (begins && (at + word.size == end || !(isalnum(at[word.size]) || at[word.size] == '_')))
            return true;
    }
    return false;
}

static void read_tables(struct node *node)
{
    const struct state *state = fsm_state(node->fsm);
    const struct slice source = buffer_slice(&server_app(node->server)->bundle);
    struct rows rows = {0};

    struct state_cursor cursor;
    struct state_key key;
    struct state_value value;
    state_scan(&cursor, state_root(state), NULL);
    while (state_count(state_root(state)) <= ROOT_KEYS_MAX &&
           state_scan_next(&cursor, &key, &value)) {
        if (value.type != STATE_TABLE || !key.is_string || !has_name(source, key.string)) continue;
        struct mp_map map = mp_map_begin(&rows.bytes);
        rows.count++;
        mp_put_u64(&map, "bytes", state_size_deep(value.table));
        mp_put_u64(&map, "keys", state_count(value.table));
        mp_write_string(mp_put(&map, "name"), key.string);
    }

    buffer_clear(&node->tables);
    move_rows(&rows, &node->tables);
}

/* While a long call runs, its thread owns the state, so the last known table sizes are reported. */
bool stats_write(void *context, struct buffer *out)
{
    struct node *node = context;
    struct rows calls = {0};
    struct mp_map map = mp_map_begin(out);
    fsm_each_stats(node->fsm, add_calls, &calls);
    outline_each_stats(server_app(node->server)->outline, add_calls, &calls);
    move_rows(&calls, mp_put(&map, "calls"));
    if (!host_machine_busy(node->host)) read_tables(node);
    mp_write_raw(mp_put(&map, "tables"),
                 node->tables.size > 0 ? buffer_slice(&node->tables) : slice_text("\x90"));
    return true;
}

void stats_sample_traffic(struct node *node)
{
    const struct server_metrics *metrics = server_metrics(node->server);
    struct buffer status = {0}, totals = {0};
    struct slice app = {0};
    host_status(node->host, &status);
    (void)mp_map_get(buffer_slice(&status), "app", &app);
    struct mp_map map = mp_map_begin(&totals);
    mp_write_raw(mp_put(&map, "app"), app);
    mp_put_u64(&map, "errors", metrics->traffic.errors);
    histogram_write(&metrics->traffic.latency, mp_put(&map, "latency"));
    mp_put_u64(&map, "requests", metrics->traffic.requests);
    mp_put_u64(&map, "uptime_ms", uv_now(&node->loop) - node->started_ms);
    mp_put_u64(&map, "wall_ms", net_wall_ms());
    monitor_vm_call(node->monitor_vm, "sample_traffic", buffer_slice(&totals));
    buffer_deinit(&status);
    buffer_deinit(&totals);
}
