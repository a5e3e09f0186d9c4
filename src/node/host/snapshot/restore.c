/*
 * Restores a snapshot: reads its file, and feeds the bytes to the replica
 * (replicated/replica/snapshot.c).
 *
 * The next piece is read from the disk while one is processed. Meanwhile the core works and the log
 * grows, but committed entries wait. Damaged bytes stop the node.
 */
#include "node/host/snapshot/internal.h"

#include <assert.h>

#define PIECE_BYTES 131072

static void ask(struct host *host, uint64_t offset)
{
    struct host_snapshot_job job = {
        .kind = HOST_SNAPSHOT_READ,
        .token = host->snapshots->restore_token,
        .meta = {.index = host->replica.load.meta.index},
        .offset = offset,
        .max_bytes = PIECE_BYTES,
    };
    host->ports.snapshot(host->ports.context, &job);
}

void restore_begin(struct host *host, const struct raft_snapshot_meta *meta)
{
    assert(meta->index > 0);
    assert(meta->index >= host->committed || needs_repair(host)); /* only a repair goes back */
    entries_reset(host, meta);
    host->snapshots->restore_token = next_token(host);
    host->snapshot_index = meta->index;
    host->snapshots->size = meta->size;
    buffer_clear(&host->snapshots->newest);
    raft_snapshot_meta_encode(meta, &host->snapshots->newest);
    divergence_start_over(host->divergence);
    ask(host, 0);
}

static void restored(struct host *host)
{
    host->snapshots->newest_app = host->replica.system.app_hash;
    host->snapshots->newest_ms = system_now_ms(&host->replica.system);
    entries_resume(host);
    space_snapshot_began(host);
    space_snapshot_ended(host, host->replica.load.meta.size, true);
}

void restore_read(struct host *host, const struct host_snapshot_report *report)
{
    const struct snapshot_load *load = &host->replica.load;
    struct error error;
    if (!host->replica.is_loading || report->token != host->snapshots->restore_token) return;
    const struct slice bytes = report->code == ERROR_OK ? report->bytes.bytes : (struct slice){0};
    const uint64_t end = load->offset + bytes.size;
    if (bytes.size > 0 && end < load->meta.size) ask(host, end);
    enum error_code code = replica_load_feed(&host->replica, bytes, &error);
    apply_effects(host);
    if (code == ERROR_OK && end < load->meta.size) return;
    if (code == ERROR_OK) code = replica_load_finish(&host->replica, &error);
    if (code == ERROR_OK)
        restored(host);
    else
        host_fatal(host, &error);
}
