/*
 * GET /v1/overview, the data of the dashboard: the health, the members and the commit rate of the
 * last five minutes, as this node and its leader see them.
 *
 * Only the leader knows the lag of the members and the commit latency, but a browser may only
 * connect to the node that served the dashboard. A follower therefore asks the leader with an
 * OVERVIEW_REQUEST frame, and the leader answers with an OVERVIEW_REPLY.
 */
#include "node/process/monitor/monitor.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "node/protocol/wire/wire.h"

#include <string.h>

#define SAMPLE_MS  2000
#define SAMPLES    150
#define TIMEOUT_MS 500 /* how long a follower waits for the leader's reply */

struct sample {
    uint64_t time_ms, span_ms, commits;
    uint64_t p50_us, p99_us; /* 0: this node has committed nothing as the leader */
};

struct overview {
    uv_timer_t sampler, timeout;
    struct sample samples[SAMPLES];
    uint64_t taken;
    /* The time of the last sample, and the commit index and latency at that time. `last_ms` is 0
     * until the node is ready. */
    uint64_t last_ms;
    raft_index commit_index;
    struct histogram latency;
    struct buffer waiting; /* the request ids of clients, each a uint64_t */
};

/* ---- the last minutes ---- */

static void take_sample(uv_timer_t *timer)
{
    struct node *node = timer->data;
    struct overview *overview = node->overview;
    log_report_dropped(); /* This is not part of the sample, but it needs a regular call too. */

    /* Until the node is ready, the entries that it replays would count as new commits. */
    if (overview->last_ms == 0 && !host_ready(node->host)) return;
    uint64_t now_ms = uv_now(&node->loop), index = node_raft_status(node).commit_index;
    stats_sample_traffic(node);

    struct histogram since = host_timings(node->host)->commit;
    for (size_t i = 0; i < HISTOGRAM_BUCKETS; i++)
        since.counts[i] -= overview->latency.counts[i];
    if (overview->last_ms != 0)
        overview->samples[overview->taken++ % SAMPLES] = (struct sample){
            net_wall_ms(), now_ms - overview->last_ms, index - overview->commit_index,
            histogram_quantile_us(&since, 500), histogram_quantile_us(&since, 990)};

    overview->last_ms = now_ms;
    overview->commit_index = index;
    overview->latency = host_timings(node->host)->commit;
}

static void write_overview(struct node *node, struct buffer *out)
{
    const struct overview *overview = node->overview;
    uint64_t count = overview->taken < SAMPLES ? overview->taken : SAMPLES;
    struct mp_map whole = mp_map_begin(out);
    health_write(node, ROLE_READ, mp_put(&whole, "health"));
    host_members(node->host, mp_put(&whole, "members"));
    mp_write_array(mp_put(&whole, "samples"), (uint32_t)count);
    for (uint64_t i = overview->taken - count; i < overview->taken; i++) {
        const struct sample *sample = &overview->samples[i % SAMPLES];
        struct mp_map map = mp_map_begin(out);
        mp_put_u64(&map, "commits", sample->commits);
        mp_put_optional(&map, "p50_us", sample->p99_us != 0, sample->p50_us);
        mp_put_optional(&map, "p99_us", sample->p99_us != 0, sample->p99_us);
        mp_put_u64(&map, "span_ms", sample->span_ms);
        mp_put_u64(&map, "time_ms", sample->time_ms);
    }
}

/* ---- asking the leader ---- */

static const uint8_t nil = 0xc0;

static void answer_all(struct node *node, struct slice leader)
{
    struct buffer waiting = node->overview->waiting, out = {0};
    node->overview->waiting = (struct buffer){0};
    uv_timer_stop(&node->overview->timeout);
    struct mp_map map = mp_map_begin(&out);
    if (node_raft_status(node).role == RAFT_LEADER)
        write_overview(node, mp_put(&map, "leader"));
    else
        mp_write_raw(mp_put(&map, "leader"), leader);
    write_overview(node, mp_put(&map, "node"));
    sql_thread_write_sizes(node, mp_put(&map, "sql_tables"));
    for (uint64_t at = 0, number; at < waiting.size; at += sizeof number) {
        memcpy(&number, waiting.data + at, sizeof number);
        pending_reply(node->server, number, &(struct reply){ERROR_OK, .body = buffer_slice(&out)});
    }
    buffer_deinit(&waiting);
    buffer_deinit(&out);
}

static void timed_out(uv_timer_t *timer)
{
    answer_all(timer->data, slice_of(&nil, 1));
}

void overview_begin(void *context, uint64_t request_id)
{
    struct node *node = context;
    struct overview *overview = node->overview;
    struct raft_status status = node_raft_status(node);
    buffer_append(&overview->waiting, &request_id, sizeof request_id);
    if (overview->waiting.size > sizeof request_id) return; /* the leader has been asked already */
    bool follows = status.role != RAFT_LEADER && !raft_id_none(&status.leader);
    if (follows)
        (void)peers_send_frame(node, &status.leader,
                               &(struct wire_frame){.type = WIRE_OVERVIEW_REQUEST});
    uv_timer_start(&overview->timeout, timed_out, follows ? TIMEOUT_MS : 0, 0);
}

void overview_receive_request(struct node *node, const struct raft_id *from)
{
    if (node_raft_status(node).role != RAFT_LEADER) return;
    struct buffer bytes = {0};
    write_overview(node, &bytes);
    const struct wire_frame frame = {WIRE_OVERVIEW_REPLY, .overview_reply = {buffer_slice(&bytes)}};
    (void)peers_send_frame(node, from, &frame);
    buffer_deinit(&bytes);
}

void overview_receive_reply(struct node *node, const struct raft_id *from, struct slice overview)
{
    const struct raft_status status = node_raft_status(node);
    if (raft_id_equal(from, &status.leader)) answer_all(node, overview);
}

/* ---- opening and closing ---- */

void overview_open(struct node *node)
{
    struct overview *overview = node->overview = memory_zero(1, sizeof *overview);
    uv_timer_init(&node->loop, &overview->sampler);
    uv_timer_init(&node->loop, &overview->timeout);
    overview->sampler.data = overview->timeout.data = node;
    uv_timer_start(&overview->sampler, take_sample, SAMPLE_MS, SAMPLE_MS);
}

void overview_close(struct node *node)
{
    buffer_deinit(&node->overview->waiting);
    uv_close((uv_handle_t *)&node->overview->sampler, NULL);
    uv_close((uv_handle_t *)&node->overview->timeout, NULL);
}
