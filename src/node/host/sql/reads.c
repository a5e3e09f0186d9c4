/*
 * The host's part in the reads of commands and queries (replicated/fsm/sql/reads.c).
 *
 * An entry that cannot get a row is suspended, and never has an outcome of this node's own:
 *
 * - If the file is closed, or lacks changes that the machine has forgotten, the entry waits for the
 *   writer.
 * - If the file is damaged, it is set aside, and the entry waits for a copy.
 * - If the file is ahead and lacks the entry's read record, the entry can never run here. That
 *   happens with a copy whose source has much newer snapshots. The node then fetches a member's
 *   snapshot (snapshot/repair.c).
 *
 * A node needs the records after its newest snapshot. It keeps those after the one before, so that
 * its file also suits nodes whose snapshot is somewhat older, and those of its history.
 */
#include "node/host/sql/internal.h"

#include "base/memory.h"
#include "node/host/core/consistency.h"

#include <inttypes.h>

/* The machine keeps this many bytes of unwritten changes during a long write, such as an index
 * build. Beyond that it forgets them, and reads wait for the writer. */
#define UNWRITTEN_BYTES_MAX memory_fraction(32, 32u << 20)
/* A node whose read has taken this many election timeouts acts as if it lacked the rows. So it
 * gives up leadership, and forwards queries. */
#define STALLED_TIMEOUTS 30

/* Runs on the thread of the machine's call. */
static void look_up(void *context, const struct row_lookup *lookup, struct lookup_result *found)
{
    const struct host *host = context;
    struct row_reads *reads = &host->sql->reads;
    reads->progress++;
    if (atomic_load(&reads->allowed))
        host->ports.look_up(host->ports.context, lookup, found);
    else
        found->error.code = ERROR_UNAVAILABLE;
    reads->progress++;
    const enum error_code code = found->error.code;
    reads->found_index = code == ERROR_OK ? found->index : 0;
    if (code != ERROR_OK && code != ERROR_TIMEOUT && code != ERROR_UNAVAILABLE)
        reads->error = found->error;
}

void sql_follow(struct host *host)
{
    const struct machine *machine = &host->machine;
    struct row_source file = {look_up,
                              host,
                              host->replica.applied,
                              host->sql->file.base,
                              .has_writer = true,
                              .generation = host->sql->file.generation};
    if (machine->follow_rows == NULL || !sql_is_used(host)) return;
    host->sql->reads.found_index = 0;
    if (machine->follow_rows(machine->context, &file) <= UNWRITTEN_BYTES_MAX) return;
    file.base = host->sql->reads.forgotten = host->replica.applied;
    machine->follow_rows(machine->context, &file);
}

bool sql_flush_records(struct host *host)
{
    struct rows_file *file = &host->sql->file;
    if (file->writes.recorded <= file->position.index) return true;
    rows_file_want(file, file->writes.recorded);
    return false;
}

/* A follower may be about to fetch a copy for the snapshot that this node offers. */
static void find_unneeded(struct host *host)
{
    struct row_reads *reads = &host->sql->reads;
    if (reads->snapshot != host->snapshot_index && host->offer_until_us == 0) {
        reads->previous = reads->snapshot;
        reads->snapshot = host->snapshot_index;
    }
    if (reads->unneeded < reads->previous) {
        const raft_index base = host->ports.history_base != NULL
                                    ? host->ports.history_base(host->ports.context)
                                    : UINT64_MAX;
        if (base > reads->unneeded)
            reads->unneeded = base < reads->previous ? base : reads->previous;
    }
    if (reads->unneeded < host->purging && host->purging <= reads->snapshot)
        reads->unneeded = host->purging;
}

static bool read_has_taken(const struct host *host, unsigned timeouts)
{
    const struct row_reads *reads = &host->sql->reads;
    return reads->seen % 2 == 1 && host->now_us >= reads->seen_us + timeouts_us(host, timeouts);
}

bool row_reads_stalled(const struct host *host)
{
    return read_has_taken(host, STALLED_TIMEOUTS);
}

const char *row_reads_wait(const struct host *host)
{
    if (lacks_record(host)) return "snapshot";
    if (read_has_taken(host, 1)) return "disk";
    if (!host->background.is_suspended) return NULL;
    return lacks_rows(host) ? "copy" : "writer";
}

bool row_reads_poll(struct host *host)
{
    struct row_reads *reads = &host->sql->reads;
    const unsigned progress = reads->progress;
    if (progress != reads->seen) reads->seen_us = host->now_us;
    reads->seen = progress;
    find_unneeded(host);

    if (machine_busy(host) && !host->background.is_suspended) return false;
    if (reads->error.code == ERROR_CORRUPT)
        sql_discard(host, reads->error.text);
    else if (reads->error.code != ERROR_OK)
        host_fatal(host, &reads->error);
    reads->error.code = ERROR_OK;
    if (!machine_busy(host) || lacks_record(host) || host->dead) return false;

    /* If the file is ahead and lacks the entry's read record, the entry can never run here. */
    if (applying_long(host) && reads->found_index > host->replica.applied &&
        background_lacked_rows(host)) {
        host_log(host, LOG_LEVEL_WARN,
                 "the SQL tables are at index %" PRIu64
                 ", and do not have the rows that entry %" PRIu64
                 " has read: this node applies nothing until a member has sent a newer snapshot",
                 reads->found_index, host->replica.applied + 1);
        if (replay_is_unchecked(host))
            host_log(host, LOG_LEVEL_WARN,
                     "if the program has changed since the last start, its replay may "
                     "read different rows: start the previous program again");

        if (!lacks_rows(host)) resume_requests(host);
        host->sql_lack = LACKS_RECORD;
        host->hooks.abandon_snapshot(host);
        return true;
    }

    const bool is_due = host->now_us >= reads->retry_us || atomic_load(&host->background.interrupt);
    if (applying_long(host) && (!is_due || !atomic_load(&reads->allowed))) return false;
    rows_file_want(&host->sql->file, reads->forgotten);
    /* A write may take minutes. When it ends, sql_reported allows the next attempt. */
    reads->retry_us = host->sql->file.busy ? UINT64_MAX : retry_at(host);
    background_resume(host);
    return true;
}
