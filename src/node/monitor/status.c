/*
 * GET /v1/status: the host's status map, merged with the node's own keys in sorted order, so that
 * the result is one canonical value.
 */
#include "node/monitor/monitor.h"

#include "base/msgpack/mp.h"

struct status {
    struct mp_map map;
    struct mp_reader host; /* the pairs of the host's map that are not copied yet */
    uint32_t left;         /* how many pairs those are */
};

/* Copies the host's pairs whose keys come before `key`; null: all that are left. */
static void copy_before(struct status *status, const char *key)
{
    struct mp_reader next = status->host;
    struct slice name, value;
    while (status->left > 0 && mp_read_string(&next, &name) && mp_skip(&next, &value) &&
           (key == NULL || slice_compare(name, slice_text(key)) < 0)) {
        mp_write_string(mp_put_pair(&status->map), name);
        mp_write_raw(status->map.out, value);
        status->host = next;
        status->left--;
    }
}

/* The caller writes the value. */
static struct buffer *put_own(struct status *status, const char *key)
{
    copy_before(status, key);
    return mp_put(&status->map, key);
}

static void write_address(struct buffer *out, const char *address)
{
    if (address != NULL)
        mp_write_text(out, address);
    else
        mp_write_nil(out);
}

static void write_limits(const struct node *node, struct buffer *out)
{
    const struct limits limits = node_limits(node);
    struct mp_map all = mp_map_begin(out);
    for (enum limit limit = 0; limit < LIMITS_COUNT; limit++) {
        struct mp_map one = mp_map_begin(mp_put(&all, limit_name(limit)));
        mp_put_u64(&one, "max", limits.of[limit].max);
        mp_put_u64(&one, "used", limits.of[limit].used);
    }
}

bool status_write(void *context, struct buffer *out)
{
    struct node *node = context;
    struct buffer host = {0};
    host_status(node->host, &host);
    struct status status = {.map = mp_map_begin(out), .host = mp_reader_of(buffer_slice(&host))};
    (void)mp_read_map(&status.host, &status.left);
    write_address(put_own(&status, "http"), node->options->http);
    mp_write_boolean(put_own(&status, "insecure"), node->options->insecure);
    write_limits(node, put_own(&status, "limits"));
    struct mp_map counters = mp_map_begin(put_own(&status, "node_counters"));
    metrics_write_io(node, &counters, NULL);
    struct mp_map process = mp_map_begin(put_own(&status, "process"));
    size_t resident = 0;
    uv_resident_set_memory(&resident);
    mp_put_u64(&process, "cpu_us", metrics_cpu_us());
    mp_put_u64(&process, "pid", (uint64_t)uv_os_getpid());
    mp_put_u64(&process, "resident_bytes", resident);
    write_address(put_own(&status, "redis"), node->options->redis);
    workers_write_tasks(node->workers, put_own(&status, "tasks"));
    mp_write_u64(put_own(&status, "uptime_ms"), uv_now(&node->loop) - node->started_ms);
    copy_before(&status, NULL);
    buffer_deinit(&host);
    return true;
}
