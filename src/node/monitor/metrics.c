/*
 * GET /metrics, in the text format of Prometheus (0.0.4). Names begin with moonclave_, times are in
 * seconds, sizes in bytes, and counters end in _total. There is one function for each subject, and
 * one row for each metric.
 */
#include "node/monitor/monitor.h"

#include "base/msgpack/mp.h"
#include "script/library.h"

#include <dirent.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/resource.h>

struct row {
    const char *name, *help;
    uint64_t value;
};

static const char *const route_names[METRICS_ROUTES] = {
    [METRICS_APP] = "app",         [METRICS_COMMAND] = "command", [METRICS_QUERY] = "query",
    [METRICS_SESSION] = "session", [METRICS_ADMIN] = "admin",     [METRICS_NODE] = "node",
};

/* ---- the format ---- */

/* Writes the HELP and TYPE lines. The type follows from the name: a counter ends in _total. */
static void family(struct buffer *out, const char *name, const char *help)
{
    const char *end = strrchr(name, '_');
    const char *type = strcmp(end != NULL ? end : "", "_total") == 0 ? "counter"
                       : strstr(name, "_duration_seconds") != NULL ? "histogram"
                                                                   : "gauge";
    buffer_append_format(out, "# HELP moonclave_%s %s\n# TYPE moonclave_%s %s\n", name, help, name,
                         type);
}

/* Writes one sample. `labels` is like `peer="n2"`, or "". A value in seconds is given in
 * microseconds. */
static void sample(struct buffer *out, const char *name, const char *end, const char *labels,
                   uint64_t value)
{
    buffer_append_format(out, *labels != 0 ? "moonclave_%s%s{%s} " : "moonclave_%s%s%s ", name, end,
                         labels);
    bool is_time = strstr(name, "_seconds") != NULL && strcmp(end, "_bucket") != 0 &&
                   strcmp(end, "_count") != 0;
    if (is_time)
        buffer_append_format(out, "%" PRIu64 ".%06" PRIu64 "\n", value / 1000000, value % 1000000);
    else
        buffer_append_format(out, "%" PRIu64 "\n", value);
}

static void write_rows(struct buffer *out, const struct row *rows, size_t count)
{
    for (const struct row *row = rows; row < rows + count; row++) {
        family(out, row->name, row->help);
        sample(out, row->name, "", "", row->value);
    }
}

/* The buckets of the format are cumulative. */
static void write_histogram(struct buffer *out, const char *name, const char *label,
                            const struct histogram *histogram)
{
    const char *comma = *label != 0 ? "," : "";
    char labels[96];
    uint64_t count = 0;
    for (size_t i = 0; i < HISTOGRAM_BUCKETS; i++) {
        uint64_t bound_us = histogram_bound_us(i);
        count += histogram->counts[i];
        if (bound_us == UINT64_MAX)
            snprintf(labels, sizeof labels, "%s%sle=\"+Inf\"", label, comma);
        else
            snprintf(labels, sizeof labels, "%s%sle=\"%" PRIu64 ".%06" PRIu64 "\"", label, comma,
                     bound_us / 1000000, bound_us % 1000000);
        sample(out, name, "_bucket", labels, count);
    }
    sample(out, name, "_sum", label, histogram->sum_us);
    sample(out, name, "_count", label, count);
}

/* ---- the metrics ---- */

/* What a leader knows about the other servers. */
static void write_peers(const struct raft_status *status, struct buffer *out)
{
    static const struct {
        const char *name, *help;
    } rows[] = {
        {"peer_lag_entries", "entries of this leader's log that the server does not hold"},
        {"peer_match_index", "the last entry that the server is known to hold"},
        {"peer_in_flight_messages", "append messages that the server has not answered yet"},
        {"peer_contact_seconds", "time since the server's last answer; absent before its first"},
    };
    uint64_t now_us = net_now_us();
    for (size_t row = 0; row < sizeof rows / sizeof *rows; row++) {
        family(out, rows[row].name, rows[row].help);
        for (size_t i = 0; i < status->peer_count; i++) {
            const struct raft_peer_status *peer = &status->peers[i];
            uint64_t silent_us = now_us > peer->contact_us ? now_us - peer->contact_us : 0;
            const uint64_t values[] = {status->last_index - peer->match, peer->match,
                                       peer->in_flight, silent_us};
            char label[96];
            bool known = row < 3 || peer->contact_us != 0;
            if (peer->membership == RAFT_MEMBERSHIP_DEPARTED || !known) continue;
            snprintf(label, sizeof label, "peer=\"%s\"", peer->id.text);
            sample(out, rows[row].name, "", label, values[row]);
        }
    }
}

/* The clocks of all servers, as the leader knows them. */
static void write_clocks(const struct node *node, const struct raft_status *status,
                         struct buffer *out)
{
    static const char name[] = "peer_clock_off_seconds";
    const struct raft_configuration *configuration = status->configuration;
    family(out, name, "how far a server's wall clock is ahead of a majority's");
    for (size_t i = 0; configuration != NULL && i < configuration->server_count; i++) {
        int64_t off_ms;
        const char *id = configuration->servers[i].id.text;
        if (host_clock_off(node->host, id, &off_ms))
            buffer_append_format(out, "moonclave_%s{peer=\"%s\"} %.3f\n", name, id,
                                 (double)off_ms / 1000);
    }
}

static void write_raft(struct node *node, struct buffer *out)
{
    static const enum raft_role roles[] = {RAFT_FOLLOWER, RAFT_PRE_CANDIDATE, RAFT_CANDIDATE,
                                           RAFT_LEADER};
    const struct raft *raft = host_raft(node->host);
    const struct raft_status status = node_raft_status(node);
    /* One series per role, of which one is 1: graphs and alerts need no numbers. */
    family(out, "role", "1 for the role that this node has; none while it is uninitialized");
    for (size_t i = 0; i < sizeof roles / sizeof *roles; i++) {
        buffer_append_format(out, "moonclave_role{role=\"%s\"} %d\n", raft_role_name(roles[i]),
                             raft != NULL && status.role == roles[i]);
    }
    const struct raft_configuration *configuration = status.configuration;
    uint64_t voters = 0, members = configuration != NULL ? configuration->server_count : 0;
    for (uint64_t i = 0; i < members; i++)
        voters += configuration->servers[i].role == RAFT_VOTER;
    const struct row rows[] = {
        {"term", "the newest term that this node knows", status.term},
        {"leader_known", "1 if this node knows the leader", !raft_id_none(&status.leader)},
        {"log_first_index", "index of the first entry in the log", status.first_index},
        {"log_last_index", "index of the last entry in the log", status.last_index},
        {"log_last_term", "term of the last entry in the log", status.last_term},
        {"commit_index", "the last entry known to be committed", status.commit_index},
        {"durable_index", "the last entry that is on this node's disk", status.durable_index},
        {"applied_index", "the last entry that the state machine has applied",
         host_applied(node->host).index},
        {"snapshot_index", "the last entry in the newest snapshot; 0: none", status.snapshot_index},
        {"snapshot_installing", "1 while this node receives a snapshot",
         status.installing_index != 0},
        {"configuration_index", "log index of the configuration in effect",
         status.configuration_index},
        {"voters", "servers that vote", voters},
        {"learners", "servers that do not vote", members - voters},
        {"uncommitted_bytes", "size of the proposed entries that are not committed",
         status.uncommitted_bytes},
        {"log_tail_bytes", "size of the entries cached in memory", status.tail_bytes},
        {"disk_full", "1 while the disk refuses writes", status.disk_full},
    };
    write_rows(out, rows, sizeof rows / sizeof *rows);
    write_peers(&status, out);
    write_clocks(node, &status, out);
}

static void write_host(struct node *node, struct buffer *out)
{
    struct host_load load = host_load(node->host);
    struct host_counters host = host_counters(node->host);
    struct workers_report workers = workers_report(node->workers);
    const struct host_divergence *divergence = host_divergence(node->host);
    const struct row rows[] = {
        {"ready", "1 if this node can serve requests", server_ready(node->server)},
        {"api_workers", "processes that serve api.lua", workers.serving},
        {"api_requests", "requests that wait for a handler of api.lua", workers.requests},
        {"api_worker_faults_total", "workers that stalled, crashed or did not start",
         workers.faults},
        {"log_lines_dropped_total", "lines of stderr and stdout that were not read in time",
         output_dropped_lines()},
        {"waiting_requests", "requests that are not answered yet", load.waiting},
        {"live_queries", "distinct live queries that clients follow", load.live_views},
        {"waiting_bytes", "size of the requests that are not answered yet", load.waiting_bytes},
        {"apply_pending_entries", "committed and durable entries that are not applied yet",
         load.apply_pending},
        {"timers_pending", "timers that the app has set", load.pending.timers},
        {"expiries_pending", "keys of the state that will expire", load.pending.expiries},
        {"sessions", "open sessions", load.sessions},
        {"session_bytes", "size of the replies kept in sessions", load.session_bytes},
        {"idempotency_keys", "idempotency keys that are kept", load.keys},
        {"idempotency_bytes", "size of the idempotency keys and their replies", load.key_bytes},
        {"snapshot_bytes", "size of the newest snapshot", load.snapshot_bytes},
        {"snapshot_log_bytes", "size of the entries applied since the newest snapshot",
         load.log_bytes},
        {"snapshot_taking", "1 while a snapshot is being taken", load.snapshot_taking},
        {"archive_index", "the last entry that `backup --follow` has archived; 0: none is known",
         node->archive.index},
        {"archive_age_seconds",
         "age of the newest moment that the archive can restore; without one, the uptime",
         (node->archive.age_ms + uv_now(&node->loop) - node->started_ms - node->archive.noted_ms) *
             1000},
        {"proposals_total", "entries proposed here", host.proposals},
        {"proposal_batches_total", "batches of proposed entries", host.propose_steps},
        {"reads_total", "queries for which leadership was confirmed", host.reads},
        {"read_rounds_total", "rounds that confirmed leadership for queries", host.read_rounds},
        {"live_runs_total", "runs of live queries", host.live_runs},
        {"long_calls_total", "commands, queries and deploys that ran in the background",
         host.long_calls},
        {"entries_applied_total", "entries applied to the state machine", host.applied},
        {"append_messages_total", "append messages sent to followers", host.append_messages},
        {"append_entries_total", "entries sent to followers", host.append_entries},
        {"forwards_total", "requests passed on to the leader", host.forwards},
        {"steps_total", "steps of the Raft core", host.steps},
        {"leadership_transfers_total", "leadership transfers because of a slow disk",
         host.transfers},
        {"slow_writes_total", "writes that took slow_disk_ms or longer", host.slow_writes},
        {"timers_run_total", "commands that timers have run here", host.timers_run},
        {"timers_failed_total", "commands of timers that failed or refused", host.timers_failed},
        {"keys_expired_total", "keys of the state that have expired here", host.keys_expired},
        {"clock_entries_total", "entries proposed here only for their time", host.clock_entries},
        {"slow_applies_total", "entries that took slow_apply_ms or longer", host.slow_applies},
        {"state_trusted", "1 while this node answers from its state",
         divergence->consistency == HOST_CONSISTENT},
        {"state_agreed_index", "the last index at which a majority had this node's state",
         divergence->agreed},
        {"state_audits_total", "checks of the state's contents against its hash",
         divergence->audits},
        {"state_divergences_total", "times that this node's state was found wrong",
         divergence->found},
        {"state_repairs_total", "times that the state was replaced by the leader's",
         divergence->repairs},
        {"disk_waits_seconds", "how long the disk has completed nothing while a write waits",
         load.disk_waits_us},
        {"leaderless_seconds", "how long this node has known no leader", load.leaderless_us},
        {"replicated_clock_seconds", "the clock that state machines see", load.clock_ms * 1000},
    };
    write_rows(out, rows, sizeof rows / sizeof *rows);
}

void metrics_write_io(struct node *node, struct mp_map *status, struct buffer *out)
{
    struct net_counters net = net_counters(node->net);
    struct log_thread_counters disk = log_thread_counters(node->log_thread);
    struct snapshot_thread_counters files = snapshot_thread_counters(node->snapshot_thread);
    const struct server_metrics *server = server_metrics(node->server);
    const struct {
        const char *key; /* in the status */
        struct row row;  /* without a name: only there */
    } rows[] = {
        {"accepts_failed",
         {"net_accept_failures_total", "connections that could not be accepted",
          net.accepts_failed}},
        {"clients", {"clients", "connections of clients", server->clients}},
        {"clients_closed",
         {"clients_closed_total", "clients that were closed for their memory or for a higher role",
          server->clients_closed}},
        {"disk_batches", {.value = disk.batches}},
        {"disk_bytes",
         {"disk_written_bytes_total", "bytes of log entries written", disk.store.bytes}},
        {"disk_checkpoints",
         {"disk_checkpoints_total", "checkpoints of SQLite's WAL", disk.store.checkpoints}},
        {"disk_commits",
         {"disk_commits_total", "transactions and batches of the journal", disk.store.commits}},
        {"disk_entries", {"disk_entries_total", "log entries written", disk.store.entries}},
        {"disk_entries_per_commit_max", {.value = disk.entries_max}},
        {"disk_refusals",
         {"disk_refusals_total", "writes refused by a full disk", disk.store.refusals}},
        {"disk_rows_inserted",
         {"disk_rows_inserted_total", "entries written to SQLite", disk.store.inserted}},
        {"disk_rows_trimmed",
         {"disk_rows_trimmed_total", "entries deleted after a snapshot", disk.store.trimmed}},
        {"disk_writes", {.value = disk.store.writes}},
        {"net_read_bytes", {"net_read_bytes_total", "bytes read from sockets", net.read_bytes}},
        {"net_reads", {"net_reads_total", "socket reads that returned bytes", net.reads}},
        {"net_streams", {"streams", "connections of any kind", net.streams}},
        {"net_turns", {"turns_total", "turns of the event loop", net.turns}},
        {"net_write_bytes",
         {"net_written_bytes_total", "bytes written to sockets", net.write_bytes}},
        {"net_writes", {"net_writes_total", "write calls", net.writes}},
        {"pending_requests", {.value = server->pending}},
        {"redis_commands",
         {"redis_commands_total", "commands read on the Redis port", server->extension_commands}},
        {"snapshot_jobs",
         {"snapshot_jobs", "jobs that wait for the snapshot thread", files.waiting}},
        {"snapshot_read_bytes",
         {"snapshot_read_bytes_total", "bytes read from snapshots", files.read_bytes}},
        {"snapshot_refusals",
         {"snapshot_refusals_total", "snapshot jobs refused by a full disk", files.refusals}},
        {"snapshot_written_bytes",
         {"snapshot_written_bytes_total", "bytes written to snapshots", files.written_bytes}},
        {"snapshots_installed",
         {"snapshots_installed_total", "snapshots received from a leader", files.installed}},
        {"snapshots_taken", {"snapshots_taken_total", "snapshots taken by this node", files.taken}},
        {"turn_us_max",
         {"turn_longest_seconds", "the longest turn of the last ten to twenty seconds",
          net.turn_us_max}},
        {"writes_per_turn_max", {.value = net.writes_per_turn_max}},
    };
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        if (status != NULL) mp_put_u64(status, rows[i].key, rows[i].row.value);
        if (out != NULL && rows[i].row.name != NULL) write_rows(out, &rows[i].row, 1);
    }
}

uint64_t metrics_cpu_us(void)
{
    uv_rusage_t usage;
    uv_getrusage(&usage);
    return (uint64_t)(usage.ru_utime.tv_sec + usage.ru_stime.tv_sec) * 1000000 +
           (uint64_t)(usage.ru_utime.tv_usec + usage.ru_stime.tv_usec);
}

static void write_limits(const struct node *node, struct buffer *out)
{
    const struct limits limits = node_limits(node);
    char label[64];
    for (int max = 0; max <= 1; max++) {
        const char *name = max ? "limit_max" : "limit_used";
        family(out, name,
               max ? "the limit, in bytes or as a count; 0: none"
                   : "how much of the limit is used");
        for (enum limit limit = 0; limit < LIMITS_COUNT; limit++) {
            snprintf(label, sizeof label, "limit=\"%s\"", limit_name(limit));
            sample(out, name, "", label, max ? limits.of[limit].max : limits.of[limit].used);
        }
    }
}

static uint64_t open_descriptors(void)
{
    uint64_t count = 0;
    DIR *folder = opendir("/proc/self/fd");
    if (folder == NULL) folder = opendir("/dev/fd");
    if (folder == NULL) return 0;
    for (struct dirent *entry; (entry = readdir(folder)) != NULL;)
        count += entry->d_name[0] != '.';
    closedir(folder);
    return count > 0 ? count - 1 : 0; /* without the descriptor of this listing */
}

static void write_process(struct buffer *out)
{
    struct rlimit limit = {0};
    size_t resident = 0;
    uv_resident_set_memory(&resident);
    getrlimit(RLIMIT_NOFILE, &limit);
    const struct row rows[] = {
        {"process_resident_memory_bytes", "resident memory", resident},
        {"process_open_fds", "open file descriptors", open_descriptors()},
        {"process_max_fds", "the limit of open files", (uint64_t)limit.rlim_cur},
        {"process_cpu_seconds_total", "processor time of all threads", metrics_cpu_us()},
        {"blobs", "payloads in memory", blob_count()},
    };
    write_rows(out, rows, sizeof rows / sizeof *rows);
}

/* Families with a series for each event type, class of status and route. */
static void write_series(struct node *node, struct buffer *out)
{
    const struct server_metrics *metrics = server_metrics(node->server);
    char label[64];
    family(out, "events_total", "events by type");
    for (int i = 0; i < EVENT_TYPES; i++) {
        snprintf(label, sizeof label, "type=\"%s\"", event_name((enum event_type)i));
        sample(out, "events_total", "", label, metrics->events[i]);
    }
    family(out, "http_responses_total", "HTTP responses by the class of their status");
    for (int i = 1; i <= 5; i++) {
        snprintf(label, sizeof label, "code=\"%dxx\"", i);
        sample(out, "http_responses_total", "", label, metrics->responses[i]);
    }
    for (int rpc = 0; rpc <= 1; rpc++) {
        const char *name = rpc ? "rpc_request_duration_seconds" : "http_request_duration_seconds";
        family(out, name,
               rpc ? "time from a request to its answer"
                   : "time from a whole request to its answer");
        for (int route = 0; route < METRICS_ROUTES; route++) {
            /* these are answered at once */
            if (rpc && (route == METRICS_APP || route == METRICS_NODE)) continue;
            snprintf(label, sizeof label, "route=\"%s\"", route_names[route]);
            write_histogram(out, name, label, rpc ? &metrics->rpc[route] : &metrics->http[route]);
        }
    }
}

static void write_timings(struct node *node, struct buffer *out)
{
    const struct host_timings *timings = host_timings(node->host);
    struct log_thread_counters disk = log_thread_counters(node->log_thread);
    const struct {
        const char *name, *help;
        const struct histogram *histogram;
    } rows[] = {
        {"proposal_duration_seconds", "time from a command's arrival to its successful answer",
         &timings->proposal},
        {"commit_duration_seconds", "time until a proposed batch is committed and durable here",
         &timings->commit},
        {"apply_duration_seconds", "time to apply one entry", &timings->apply},
        {"read_round_duration_seconds", "time until a majority has confirmed a read",
         &timings->read_round},
        {"disk_persist_duration_seconds", "time of one transaction, including its sync",
         &disk.persist},
    };
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        family(out, rows[i].name, rows[i].help);
        write_histogram(out, rows[i].name, "", rows[i].histogram);
    }
}

/* Appends a name of the app as a label's value. Bytes that the format does not allow become %XX,
 * and so does '%'. */
static void append_escaped(struct buffer *out, struct slice name)
{
    bool is_text = utf8_valid(name);
    for (const uint8_t *at = name.data; at < name.data + name.size; at++) {
        bool plain = *at >= ' ' && strchr("\"\\%", *at) == NULL && (*at < 0x80 || is_text);
        buffer_append_format(out, plain ? "%c" : "%%%02X", *at);
    }
}

/* Each family has one field of the rows in one list of stats_write. */
static void write_app(struct node *node, struct buffer *out)
{
    static const struct {
        const char *list, *field, *name, *help;
    } families[] = {
        {"calls", "calls", "app_calls_total", "calls of a command, query or route on this node"},
        {"calls", "errors", "app_errors_total",
         "calls that failed; for a route, answers with a status from 500 on"},
        {"calls", "refusals", "app_refusals_total",
         "calls that were refused; for a route, a status from 400 to 499"},
        {"calls", "time_us", "app_seconds_total", "time of all calls"},
        {"calls", "longest_us", "app_longest_seconds",
         "time of the longest call since the app was loaded"},
        {"tables", "bytes", "app_table_bytes",
         "size of a table at the top of the state, with all that is in it"},
        {"tables", "keys", "app_table_keys", "keys of a table at the top of the state"},
    };
    struct buffer stats = {0}, labels = {0};
    stats_write(node, &stats);
    for (size_t i = 0; i < sizeof families / sizeof *families; i++) {
        struct mp_reader rows;
        struct slice row, kind, name;
        uint64_t value;
        family(out, families[i].name, families[i].help);
        for (uint32_t left = mp_get_array(buffer_slice(&stats), families[i].list, &rows); left > 0;
             left--) {
            if (!mp_skip(&rows, &row) || !mp_get_string(row, "name", &name) ||
                !mp_get_u64(row, families[i].field, &value))
                break;
            buffer_clear(&labels);
            if (mp_get_string(row, "kind", &kind))
                buffer_append_format(&labels, "kind=\"%.*s\",", (int)kind.size, kind.data);
            buffer_append_text(&labels, "name=\"");
            append_escaped(&labels, name);
            buffer_append(&labels, "\"", sizeof "\"");
            sample(out, families[i].name, "", (const char *)labels.data, value);
        }
    }
    buffer_deinit(&stats);
    buffer_deinit(&labels);
}

bool metrics_write(void *context, struct buffer *out)
{
    struct node *node = context;
    family(out, "info", "the node and its versions");
    buffer_append_format(out, "moonclave_info{id=\"%s\",lua=\"%s\",version=\"%s\"} 1\n",
                         node->options->id, library_lua_release(), MOONCLAVE_VERSION);
    const struct row uptime = {"uptime_seconds", "time since the process started",
                               (uv_now(&node->loop) - node->started_ms) * 1000};
    write_rows(out, &uptime, 1);
    write_raft(node, out);
    write_host(node, out);
    metrics_write_io(node, NULL, out);
    write_limits(node, out);
    write_process(out);
    write_series(node, out);
    write_timings(node, out);
    write_app(node, out);
    return true;
}
