/*
 * What this node knows about the health of its cluster: GET /v1/health and the RPC method `health`.
 * `moonclave health` asks all nodes and puts their answers together.
 *
 * The node's own problems are rows of a table over the status map: what the host adds to its status
 * can become a problem by one more row.
 */
#include "node/monitor/monitor.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "host/requests/health_report.h"
#include "script/library.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SILENT_TIMEOUTS 2     /* election timeouts */
#define AHEAD_MS        60000 /* a replicated time that is further ahead is a problem, not a note */
#define PENDING_ENTRIES 10000 /* waiting to be applied: more are worth a note */
#define MIB             1048576.0

/* Flags of the status map (guide/http.md). `in`: the map within it; null: the status itself. */
static const struct {
    const char *in, *key, *code, *text;
    bool disables;
} own_rows[] = {
    {NULL, "wiped", "wiped", "has lost its data: remove it and let it join again", true},
    {NULL, "disk_full", "disk_full", "has a full disk: free some space, and it resumes by itself",
     true},
    {NULL, "halted_at", "apply_stopped",
     "has stopped applying: it crashed twice on one entry (`moonclave help repair skip`)", true},
    {NULL, "deploying_at", "deploying", "is upgrading the app: requests wait until it is done",
     false},
    {NULL, "stopping", "stopping", "is stopping", true},
    {"snapshot", "restoring", "restoring", "is restoring its state from a snapshot", true},
};

static void add_servers(struct health_report *report,
                        const struct raft_configuration *configuration)
{
    for (size_t i = 0; i < configuration->server_count && i < HEALTH_SERVERS_MAX; i++) {
        const struct raft_server *server = &configuration->servers[i];
        struct health_server *to = &report->servers[report->server_count++];
        memcpy(to->id, server->id.text, sizeof to->id);
        raft_server_address(server, "node", to->address);
        to->votes = raft_configuration_is_voter(configuration, &server->id);
        to->good = true;
    }
    if (raft_configuration_joint(configuration))
        health_report_add(report, "joint", "", false, true,
                          "a change of several voters is under way");
}

/* Reports the text under `key` in the map `in` of the status, if any, as a problem of the cluster
 * with the code `in`. */
static void add_text(struct health_report *report, struct slice status, const char *in,
                     const char *key, const char *what)
{
    struct slice inner, text;
    if (!mp_map_get(status, in, &inner) || !mp_get_string(inner, key, &text) || text.size == 0)
        return;
    health_report_add(report, in, "", false, false, "%s: %.*s", what,
                      (int)(text.size < 120 ? text.size : 120), (const char *)text.data);
}

/* Is the value true, or a number other than 0? */
static bool is_set(struct slice value)
{
    struct mp_reader reader = mp_reader_of(value);
    struct mp_item item;
    return mp_read(&reader, &item) &&
           (item.type == MP_BOOLEAN ? item.boolean : item.type == MP_INTEGER && item.integer != 0);
}

static void add_own_problems(struct node *node, struct health_report *report)
{
    struct buffer status = {0};
    struct slice inner, value;
    host_status(node->host, &status);
    for (size_t i = 0; i < sizeof own_rows / sizeof *own_rows; i++) {
        inner = buffer_slice(&status);
        if (own_rows[i].in != NULL && !mp_map_get(buffer_slice(&status), own_rows[i].in, &inner))
            continue;
        if (!mp_map_get(inner, own_rows[i].key, &value) || !is_set(value)) continue;
        health_report_add(report, own_rows[i].code, report->id, own_rows[i].disables, false, "%s",
                          own_rows[i].text);
    }
    if (node->options->insecure)
        health_report_add(report, "insecure", report->id, false, false,
                          "was started with --insecure: any client has full control");
    if (node->exposed && (node->exposed = store_is_exposed(node->options->data)))
        health_report_add(report, "exposed", report->id, false, false,
                          "has a data folder that other users can read: chmod 700 %.80s",
                          node->options->data);
    if (node->volatile_data != NULL)
        health_report_add(report, "volatile", report->id, false, false,
                          "keeps its data on %s: put the data folder on a disk",
                          node->volatile_data);
    add_text(report, buffer_slice(&status), "app", "error", "the app does not load");
    add_text(report, buffer_slice(&status), "policy", "problem", "the membership policy fails");
    buffer_deinit(&status);
}

static void add_loss(struct node *node, struct health_report *report)
{
    const char *by;
    raft_index index = host_lost(node->host, &by);
    if (index == 0) return;
    health_report_add(
        report, "lost", report->id, false, false,
        "%s acknowledged entries that %s holds, up to %" PRIu64
        ": `moonclave repair doctor` on the data folder of %s says how to bring them back",
        report->leads ? "leads without" : "has led without", by, index, by);
}

/* A repaired difference stays as a note until the node restarts, because its cause may still be
 * there. */
static void add_divergence(struct node *node, struct health_report *report)
{
    const struct host_divergence *divergence = host_divergence(node->host);
    const struct host_difference *found = &divergence->difference;
    if (divergence->consistency == HOST_DISPUTED)
        health_report_add(report, "disputed", report->id, true, false,
                          "refuses requests: states differ at entry %" PRIu64
                          " and no majority agrees "
                          "(`moonclave help repair choose`)",
                          divergence->index);
    else if (divergence->consistency == HOST_DIVERGED && report->leads)
        health_report_add(
            report, "diverged", report->id, true, false,
            "diverged %s, and no consistent voter has taken over (`moonclave help repair choose`)",
            divergence->cause);
    else if (divergence->consistency != HOST_CONSISTENT)
        health_report_add(report, "diverged", report->id, true, false,
                          "diverged %s: it does not serve until it is repaired", divergence->cause);
    else if (found->key[0] != 0)
        health_report_add(report, "repaired", report->id, false, true,
                          "diverged %s, now repaired: %s was %s, not %s", divergence->cause,
                          found->key, found->ours, found->theirs);
    else if (divergence->repairs > 0)
        health_report_add(report, "repaired", report->id, false, true,
                          "diverged %s, now repaired: see its log", divergence->cause);
}

/* A client has a wrong answer, so this is more than a note. It stays until the node restarts. */
static void add_undone(struct node *node, struct health_report *report)
{
    const struct host_undone *undone = &host_divergence(node->host)->undone;
    char text[HOST_UNDONE_TEXT_MAX];
    if (undone->count == 0) return;
    host_undone_text(undone, text);
    health_report_add(report, "undone", report->id, false, false, "%s", text);
}

/* Reports a slow disk, slow scripts, and what this node is catching up with. */
static void add_waits(struct node *node, const struct host_load *load, uint64_t installing_index,
                      struct health_report *report)
{
    uint64_t timeout_us = node->options->settings.election_timeout_ms * 1000;
    if (load->disk_waits_us >= timeout_us) {
        health_report_add(report, "disk_stalled", report->id, true, false,
                          "has a disk that has not answered for %.1f s",
                          (double)load->disk_waits_us / 1e6);
    } else if (load->disk_slow) {
        health_report_add(report, "slow_disk", report->id, false, false,
                          "has a slow disk: writes take %" PRIu64 " ms or longer",
                          node->options->settings.slow_disk_ms);
    }
    if (load->apply_slow)
        health_report_add(report, "slow_apply", report->id, false, false,
                          "applies slowly: %s%s took %" PRIu64 " ms",
                          load->slowest[0] != 0 ? "the command " : "an entry", load->slowest,
                          load->slowest_us / 1000);
    if (load->apply_pending > PENDING_ENTRIES)
        health_report_add(report, "apply_pending", report->id, false, true,
                          "has %" PRIu64 " entries to apply", load->apply_pending);
    if (installing_index != 0)
        health_report_add(report, "installing", report->id, true, false,
                          "is receiving the leader's snapshot at index %" PRIu64, installing_index);
}

static void add_tables(struct node *node, struct health_report *report)
{
    struct host_tables tables = host_tables(node->host);
    if (tables.copy_bytes > 0)
        health_report_add(report, "tables", report->id, true, false,
                          "is fetching the SQL tables: %" PRIu64 " of %" PRIu64 " MiB",
                          tables.copied_bytes >> 20, tables.copy_bytes >> 20);
    else if (tables.lacking)
        health_report_add(report, "tables", report->id, true, false,
                          "lacks rows of the SQL tables, and waits for a member to send a "
                          "copy. " TABLES_LOST_ADVICE);
    else if (tables.full)
        health_report_add(report, "tables", report->id, true, false,
                          "has no disk space for the rows of the SQL tables: free some space");
    else if (tables.delayed)
        health_report_add(
            report, "tables", report->id, false, true,
            "is building an index, deleting many rows or has a slow disk: SELECTs wait meanwhile");
}

/* Reports servers whose address is not the configured one, those that run twice, and a node of
 * another cluster. */
static void add_addresses(struct node *node, struct health_report *report)
{
    for (size_t i = 0; i < report->server_count; i++) {
        struct health_server *server = &report->servers[i];
        const char *address = host_member_address(node->host, server->id),
                   *duplicate = host_duplicate_address(node->host, server->id);
        if (strcmp(address, server->address) != 0)
            health_report_add(report, "moved", server->id, false, true,
                              "is at %.60s, the configuration says %.60s", address,
                              server->address);
        if (duplicate != NULL)
            health_report_add(report, "copied", server->id, false, false,
                              "runs twice: another process with this id, at %.60s, was refused",
                              duplicate);
        snprintf(server->address, sizeof server->address, "%s", address);
    }
    const char *foreign = host_foreign_address(node->host);
    if (foreign != NULL)
        health_report_add(report, "foreign", report->id, false, false,
                          "is called by a node of another cluster, at %.60s: stop the cluster that "
                          "you do not want",
                          foreign);
}

/* Reports each limit that is near, with its name as the code. A node that is not ready may be
 * replaying old entries, so it says nothing about the limits of the cluster. */
static void add_limits(const struct node *node, struct health_report *report)
{
    const struct limits limits = node_limits(node);
    char text[HEALTH_TEXT_MAX];
    for (enum limit limit = 0; limit < LIMITS_COUNT; limit++) {
        bool replicated = limit_is_replicated(limit);
        if (!limit_is_near(limits.of[limit]) || (replicated && !host_ready(node->host))) continue;
        limit_write_warning(limit, limits.of[limit], text, sizeof text);
        health_report_add(report, limit_name(limit), replicated ? "" : report->id, false, false,
                          "%s%s", replicated ? "the cluster " : "", text);
    }
}

/* Reports a state that is too large for this node's memory. */
static void add_state_size(const struct host_load *load, struct health_report *report)
{
    uint64_t kept = load->state_bytes + load->session_bytes + load->key_bytes,
             memory = load->memory_bytes;
    if (memory > 0 && kept >= memory / 2)
        health_report_add(report, "memory", report->id, false, false,
                          "has %.0f MiB of memory, and the state and kept replies take %.0f%s",
                          (double)memory / MIB, (double)kept / MIB,
                          load->state_bytes_max > 0 ? "" : ": set state_bytes_max");
}

/* Reports the worst problem of one server, as the leader sees it. */
static void add_peer(struct node *node, const struct raft_status *status,
                     const struct raft_peer_status *peer, struct health_report *report)
{
    const char *id = peer->id.text;
    if (peer->membership == RAFT_MEMBERSHIP_DEPARTED) return;
    uint64_t now_us = net_now_us(), timeout_us = node->options->settings.election_timeout_ms * 1000;
    uint64_t silent_us = now_us > peer->contact_us ? now_us - peer->contact_us : 0;
    uint64_t lag = status->last_index - peer->match;
    if (peer->forgot) {
        health_report_add(report, "forgot", id, true, false,
                          "has lost entries that it acknowledged: remove it and let it join again");
    } else if (peer->contact_us == 0) {
        health_report_add(report, "silent", id, true, false, "has not answered in this term");
    } else if (silent_us >= SILENT_TIMEOUTS * timeout_us) {
        health_report_add(report, "silent", id, true, false, "silent for %.1f s",
                          (double)silent_us / 1e6);
    } else if (!peers_connected(node, &peer->id)) {
        health_report_add(report, "silent", id, true, false,
                          "silent for %.1f s: its connection has broken", (double)silent_us / 1e6);
    } else if (host_member_diverged(node->host, id)) {
        health_report_add(report, "diverged", id, true, false,
                          "has a wrong state and waits for its repair");
    } else if (peer->snapshot_index != 0) {
        health_report_add(report, "snapshot", id, true, false,
                          "gets a snapshot: %" PRIu64 " of %" PRIu64 " bytes",
                          peer->snapshot_offset, peer->snapshot_size);
    } else if (peer->stuck) {
        health_report_add(report, "stuck", id, true, false,
                          "takes no entries: it is %" PRIu64 " behind (a full or slow disk?)", lag);
    } else if (!peer->caught_up && lag > 0) {
        health_report_add(report, "lag", id, true, false, "is %" PRIu64 " entries behind", lag);
    } else if (peer->membership == RAFT_MEMBERSHIP_LEARNER) {
        health_report_add(report, "learner", id, false, true, "is a learner: it does not vote");
    }
}

/* A node that does not lead knows only which of its own connections have broken. */
static void add_broken_connections(struct node *node, struct health_report *report)
{
    for (size_t i = 0; i < report->server_count; i++) {
        const struct raft_id id = raft_id_of(report->servers[i].id);
        if (host_member_lost(node->host, id.text) && !peers_connected(node, &id))
            health_report_add(report, "silent", id.text, true, false,
                              "has lost its connection to %s", report->id);
    }
}

/* Reports wall clocks that are off, as far as the leader knows them, and a replicated time that is
 * off. */
static void add_clocks(struct node *node, struct health_report *report)
{
    char text[48];
    int64_t off_ms;
    for (size_t i = 0; i < report->server_count; i++) {
        const char *id = report->servers[i].id;
        if (!host_clock_off(node->host, id, &off_ms) || llabs(off_ms) <= HOST_CLOCK_OFF_MS)
            continue;
        host_clock_text(off_ms, text, sizeof text);
        health_report_add(report, "clock", id, false, false,
                          "has a clock that is %s: check its time synchronisation (NTP)", text);
    }
    if (!host_clock_off(node->host, NULL, &off_ms) || llabs(off_ms) <= HOST_CLOCK_OFF_MS) return;
    host_clock_text(off_ms, text, sizeof text);
    health_report_add(
        report, "time", "", false, off_ms <= AHEAD_MS, "the replicated time is %s: %s", text,
        off_ms > 0 ? "if the clocks are right now, `moonclave repair time` sets it back"
                   : "it follows a majority's clocks once they have stayed there for a while");
}

/* Reports servers whose releases differ from this node's, because their states can diverge. */
static void add_platforms(struct node *node, struct health_report *report)
{
    for (size_t i = 0; i < report->server_count; i++) {
        const char *id = report->servers[i].id;
        const struct platform *other = host_platform(node->host, id);
        if (other == NULL) continue;
        if (strcmp(other->lua, report->lua) != 0)
            health_report_add(
                report, "lua", id, false, false,
                "has Lua %s, %s has %s: budgets and error texts may differ; install one release",
                other->lua, report->id, report->lua);
        if (strcmp(other->version, report->version) != 0)
            health_report_add(report, "version", id, false, true, "runs %s, %s runs %s",
                              other->version, report->id, report->version);
    }
}

bool health_write(void *context, struct buffer *out)
{
    struct node *node = context;
    struct health_report *report = memory_zero(1, sizeof *report);
    const struct raft_status status = node_raft_status(node);
    const struct host_load load = host_load(node->host);
    report->wall_ms = net_wall_ms();
    report->leaderless_ms = load.leaderless_us / 1000;
    report->keys = load.keys;
    report->key_reach_ms = load.key_reach_ms;
    report->leads = host_is_leader(node->host);
    snprintf(report->id, sizeof report->id, "%s", node->options->id);
    snprintf(report->leader, sizeof report->leader, "%s", status.leader.text);
    snprintf(report->lua, sizeof report->lua, "%s", library_lua_release());
    snprintf(report->version, sizeof report->version, "%s", MOONCLAVE_VERSION);
    if (status.configuration != NULL) add_servers(report, status.configuration);
    add_addresses(node, report);
    const struct health_server *leader = health_report_server(report, report->leader);
    if (leader != NULL)
        snprintf(report->leader_address, sizeof report->leader_address, "%s", leader->address);
    if (host_raft(node->host) == NULL)
        health_report_add(
            report, "uninitialized", report->id, true, false,
            "is not a member yet: it waits for the other nodes of --peers, or to be let in");
    add_own_problems(node, report);
    workers_add_problems(node->workers, report);
    add_loss(node, report);
    if (status.dropped.index != 0)
        health_report_add(
            report, "dropped", report->id, false, false,
            "may have lost the end of its log: if no leader is elected, start all voters");
    add_divergence(node, report);
    add_tables(node, report);
    add_undone(node, report);
    add_waits(node, &load, status.installing_index, report);
    add_limits(node, report);
    add_state_size(&load, report);
    for (size_t i = 0; report->leads && i < status.peer_count; i++)
        add_peer(node, &status, &status.peers[i], report);
    if (!report->leads) add_broken_connections(node, report);
    if (report->leads) add_clocks(node, report);
    if (report->leads) add_platforms(node, report);
    health_report_evaluate(report);
    health_report_write(report, out);
    bool serves = report->health != HEALTH_UNAVAILABLE;
    memory_free(report);
    return serves;
}
