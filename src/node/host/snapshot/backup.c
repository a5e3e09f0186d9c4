/*
 * A backup is a snapshot that operators copy from a node. Any node can take one. For a linearizable
 * backup the node first confirms, like a query, that it has applied everything acknowledged before
 * the request. For a stale backup it first applies everything that it has committed, including
 * entries from before its last start. The reply has all data for the header of the backup file.
 * The owner of the host reads the contents from the snapshot file.
 */
#include "node/host/snapshot/internal.h"

#include "node/host/sql/sql.h"

#include <inttypes.h>
#include <stdio.h>

#define FREEZE_US 4000000 /* the time that another attempt to freeze the SQL tables may take */
/* election timeouts that a stale backup waits for a leader, if it needs one */
#define LEADER_TIMEOUTS 3

bool snapshot_is_asked(const struct waiter *waiter)
{
    return is_admin_action(waiter, "snapshot", NULL) || is_admin_action(waiter, "backup", NULL);
}

static void reject_incomplete(struct host *host, struct waiter *waiter, raft_index needed)
{
    char text[ERROR_TEXT_MAX];
    snprintf(
        text, sizeof text,
        "a backup of this node would lack entries %" PRIu64 " to %" PRIu64
        " of its log, which it %s",
        host->replica.applied + 1, needed,
        host->halted ? "cannot apply because it has halted: see `moonclave health`"
        : host->disk_full
            ? "cannot apply while its disk is full: free some space, or back up another node"
            : "cannot apply without a leader since its restart: back up another node, or start a "
              "majority. If the majority is lost, use `moonclave repair recover`");
    answer_error(host, waiter, host->disk_full ? ERROR_DISK_FULL : ERROR_UNAVAILABLE, text);
}

/* A restarted node does not know exactly how much of its log it had committed. All entries that it
 * found at the start must therefore be applied, or replaced by a leader. */
static void route_stale(struct host *host, struct waiter *waiter)
{
    raft_status(host->raft, &host->status);
    if (waiter->min_index == 0) waiter->min_index = host->committed;
    raft_index needed = host->last_at_start < host->status.last_index ? host->last_at_start
                                                                      : host->status.last_index;
    if (needed < waiter->min_index) needed = waiter->min_index;
    bool waited = host->now_us >= waiter->arrived_us + timeouts_us(host, LEADER_TIMEOUTS);
    if (host->replica.applied >= needed || state_diverged(host))
        snapshot_ask(host, waiter);
    else if (host->halted || (waited && host->replica.applied == host->committed))
        reject_incomplete(host, waiter, needed);
    else
        answer_suspend(host, waiter, retry_at(host));
}

static void reject_tables_in_use(struct host *host, struct waiter *waiter)
{
    answer_error(host, waiter, ERROR_UNAVAILABLE,
                 "the SQL tables are in use by a long SELECT, a transaction of another "
                 "program, a backup or another node: try again, or back up another node");
}

static void wait_for_copy(struct host *host, struct waiter *waiter)
{
    if (waiter->deadline_us > host->now_us + FREEZE_US ||
        host->now_us < waiter->arrived_us + FREEZE_US / 8)
        answer_suspend(host, waiter, retry_at(host));
    else
        reject_tables_in_use(host, waiter);
}

/* There is one frozen copy of the SQL tables at a time. While it is being read, the snapshot for
 * another backup does not begin. */
void snapshot_expire(struct host *host, struct waiter *waiter)
{
    if (waiter->number == 0 && backup_needs_rows(host, waiter) && sql_is_copy_in_use(host))
        reject_tables_in_use(host, waiter);
    else
        answer_error(host, waiter, ERROR_TIMEOUT,
                     "the snapshot is not complete yet: it is being taken");
}

/* Rejects the request, and returns false, if the tool that asks does not run the cluster's level.
 * An export streams the backup without seeing its level, and would misread the data. The tools of
 * 1.0.0 send only `tables`. A download over HTTP has no arguments, and just copies the bytes. */
static bool check_tool_level(struct host *host, struct waiter *waiter)
{
    struct slice arguments, tables;
    uint64_t level_max;
    if (!is_admin_action(waiter, "backup", &arguments)) return true;
    if (!mp_get_u64(arguments, "level_max", &level_max)) {
        if (!admin_argument(arguments, "tables", &tables)) return true;
        level_max = LEVEL_1_0;
    }
    if (host->replica.system.level <= level_max) return true;

    char text[ERROR_TEXT_MAX];
    snprintf(text, sizeof text,
             "the cluster runs level %" PRIu64 ", but this program supports no level above %" PRIu64
             ", so it cannot read the data: use the release that the nodes run",
             host->replica.system.level, level_max);
    answer_error(host, waiter, ERROR_VERSION, text);
    return false;
}

/* Without a leader a linearizable backup waits, like a query. While the SQL tables cannot be
 * frozen, a backup takes no snapshot, because it could not use it. */
bool snapshot_route(struct host *host, struct waiter *waiter)
{
    if (!check_tool_level(host, waiter)) return true;

    bool stale = waiter->consistency == CONSISTENCY_STALE;
    if (backup_needs_rows(host, waiter) && sql_retry_freeze(host)) {
        wait_for_copy(host, waiter);
    } else if (!is_admin_action(waiter, "backup", NULL) || (stale && host->raft == NULL) ||
               lacks_rows(host)) {
        snapshot_ask(host, waiter);
    } else if (stale) {
        route_stale(host, waiter);
    } else if (raft_id_none(&host->leader)) {
        answer_suspend(host, waiter, waiter->deadline_us);
    } else {
        return false;
    }
    return true;
}

/* The argument `tables = false` asks for the state alone. */
bool backup_needs_rows(const struct host *host, const struct waiter *waiter)
{
    struct slice arguments, value;
    if (!host->replica.has_sql || host->ports.tables == NULL ||
        !is_admin_action(waiter, "backup", &arguments))
        return false;
    return !admin_argument(arguments, "tables", &value) || mp_is_true(arguments, "tables");
}

void backup_answer_request(struct host *host, struct waiter *waiter)
{
    const struct snapshots *snapshots = host->snapshots;
    if (host->snapshot_index < waiter->min_index) {
        /* A repair has taken the state back to an earlier index. */
        arrive_again(host, waiter);
        return;
    }

    uint64_t copy = sql_copy_at(host, host->snapshot_index);
    bool has_rows = backup_needs_rows(host, waiter);
    if (has_rows && copy == 0) {
        if (host->replica.applied == host->snapshot_index) sql_freeze(host);
        wait_for_copy(host, waiter);
        return;
    }

    struct mp_map map = scratch_map(host);
    /* Hashes are written as signed 64-bit integers. */
    mp_write_integer(mp_put(&map, "app"), (int64_t)snapshots->newest_app);
    mp_write_integer(mp_put(&map, "cluster"), (int64_t)host->identity.cluster);
    mp_put_u64(&map, "index", host->snapshot_index);
    mp_write_string(mp_put(&map, "meta"), buffer_slice(&snapshots->newest));
    mp_put_u64(&map, "size", snapshots->size);
    if (has_rows) mp_put_u64(&map, "tables_copy", copy);
    mp_put_u64(&map, "time_ms", snapshots->newest_ms);
    answer_body(host, waiter, ERROR_OK, buffer_slice(&host->scratch));
}
