/*
 * Copies the file of the SQL tables from one member to another. A node fetches a copy if its file
 * lacks rows that its state has, or before it accepts a snapshot that the leader offers.
 *
 * The node sends notes that ask for a window of pieces at a time: {copy, min_index, offset, round,
 * tables}. The source freezes its file, and answers {bytes, copy, end, index, offset, purged?,
 * round, size, tables}, or only {round, tables} if it has abandoned that copy. `round` identifies
 * the attempt. A lost note is repeated, so a copy resumes after a broken connection. `tables` is
 * the kind of the note: "ask", "piece", "gone" or "hold".
 *
 * `purged` is the last purge that the source has completed. If it is older than the node's own, the
 * copy may have deleted data in its read records and search indexes, so the node purges again.
 *
 * Meanwhile the node sends {hold, offset, size, tables} to the leader. The leader then keeps
 * offering the same snapshot, and keeps the log after it. Otherwise each newer snapshot would need
 * a newer copy. The leader's status shows the offset and the size as the progress of the copy.
 *
 * Small disks. A copy normally arrives beside the node's old file. If it does not fit, the old file
 * is deleted first, but only after two other members have each begun to send a copy. One is not
 * enough: its disk may fail, or a later page of its file may be damaged, and the old file would
 * then have been the last one with any rows. A node deletes only a file that is older than those
 * two copies, so two files remain even if several nodes do this at once.
 */
#include "node/host/sql/internal.h"

#include "node/host/core/consistency.h"
#include "node/host/core/peers.h"

#include <assert.h>
#include <inttypes.h>

#define PIECE_BYTES_MIN 4096
#define COPY_TIMEOUTS   10 /* election timeouts of silence after which both nodes abandon a copy */
#define FIRST_TIMEOUTS  4  /* election timeouts that a source has for its first response */
#define OFFER_TIMEOUTS  2  /* election timeouts within which a leader repeats its offer */
/* election timeouts after which a node without space for a copy asks the same members again */
#define SHORTAGE_TIMEOUTS 30

/* ---- the source ---- */

/* Makes the Raft core offer the same snapshot until this time. 0 ends that. */
static void pin_offer(struct host *host, uint64_t until_us)
{
    const bool changes = (host->offer_until_us != 0) != (until_us != 0);
    host->offer_until_us = until_us;
    if (changes) core_adjust(host);
}

static void send_gone(struct host *host, const struct raft_id *to, uint64_t round)
{
    struct mp_map note = scratch_map(host);
    mp_put_u64(&note, "round", round);
    mp_put_text(&note, "tables", "gone");
    note_send(host, to);
}

static void read_window(struct host *host, struct member *to, uint64_t round, uint64_t offset)
{
    const struct rows_frozen *frozen = &host->sql->file.frozen;
    struct sql_job job = {.kind = SQL_READ, .copy = frozen->copy, .offset = offset, .token = round};
    job.size = host->settings.snapshot_chunk_bytes > PIECE_BYTES_MIN
                   ? host->settings.snapshot_chunk_bytes
                   : PIECE_BYTES_MIN;
    job.end = offset + host->settings.snapshot_window * job.size;
    if (job.end > frozen->size) job.end = frozen->size;
    memcpy(job.peer, to->id.text, sizeof job.peer);
    for (; job.offset < job.end; job.offset += job.size) {
        to->reading_copy = job.copy;
        to->reading_round = round;
        sql_submit(host, &job);
    }
}

/* Like a snapshot, a copy is sent only after the states have been compared. Its receiver also
 * checks the hash. */
static void serve(struct host *host, struct member *to, struct slice note)
{
    const struct rows_frozen *frozen = &host->sql->file.frozen;
    uint64_t copy = note_number(note, "copy"), min = note_number(note, "min_index"),
             round = note_number(note, "round");
    if (copy != 0 && copy != frozen->copy) {
        send_gone(host, &to->id, round);
        return;
    }

    if (sql_offer(host) == 0 || host->stop.stage != STOP_NONE) return;
    if (copy == 0 && (frozen->copy == 0 || frozen->index < min)) {
        if (sql_offer(host) >= min) host->sql->to_freeze = min;
        return;
    }

    rows_file_keep_for_node(&host->sql->file, host->now_us,
                            host->now_us + timeouts_us(host, COPY_TIMEOUTS));
    const bool is_reading = to->reading_copy == frozen->copy && to->reading_round == round;
    raft_index compared =
        frozen->index < host->replica.applied ? frozen->index : host->replica.applied;
    if (!is_reading && divergence_allows_send(host, compared))
        read_window(host, to, round, note_number(note, "offset"));
}

static void send_piece(struct host *host, const struct sql_job *job,
                       const struct sql_report *report)
{
    const struct rows_frozen *frozen = &host->sql->file.frozen;
    const struct raft_id to = raft_id_of(job->peer);
    struct member *member = member_find(host, job->peer);
    if (member != NULL && member->reading_round == job->token &&
        job->offset + job->size >= job->end)
        member->reading_round = 0;
    if (report->error.code != ERROR_OK || job->copy != frozen->copy || sql_offer(host) == 0) return;

    struct mp_map note = scratch_map(host);
    mp_write_string(mp_put(&note, "bytes"), buffer_slice(&report->bytes));
    mp_put_u64(&note, "copy", job->copy);
    mp_put_u64(&note, "end", job->end);
    mp_put_u64(&note, "index", frozen->index);
    mp_put_u64(&note, "offset", job->offset);
    if (host->purged != 0) mp_put_u64(&note, "purged", host->purged);
    mp_put_u64(&note, "round", job->token);
    mp_put_u64(&note, "size", frozen->size);
    mp_put_text(&note, "tables", "piece");
    note_send(host, &to);
}

/* ---- the node that fetches ---- */

/* The leader repeats an unanswered offer less and less often, so the last one is kept until the
 * rows have arrived. To the Raft core it is then a message that the network has delayed. */
static void defer_offer(struct host *host, const struct identity *from,
                        const struct raft_message *message)
{
    struct deferred_offer *offer = &host->sql->deferred;
    assert(message != &offer->message);
    offer->until_us = host_now(host) + timeouts_us(host, OFFER_TIMEOUTS);
    offer->from = *from;
    offer->message = *message;
    buffer_clear(&offer->configuration);
    buffer_append_slice(&offer->configuration, message->install_snapshot.meta.configuration);
    offer->message.install_snapshot.meta.configuration = buffer_slice(&offer->configuration);
    offer->message.install_snapshot.chunk = (struct raft_payload){0};
}

const struct deferred_offer *copies_release_offer(struct host *host)
{
    struct deferred_offer *offer = &host->sql->deferred;
    if (host->now_us >= offer->until_us ||
        host->sql->file.synced < offer->message.install_snapshot.meta.index)
        return NULL;
    offer->until_us = 0;
    return offer;
}

/* A node that installs a snapshot discards its log. It fetches the rows first, so that it never
 * holds less than it has acknowledged. The leader repeats its offer meanwhile. */
bool copies_admit(struct host *host, const struct identity *from,
                  const struct raft_message *message)
{
    struct sql *tables = host->sql;
    const struct raft_snapshot_meta *meta = &message->install_snapshot.meta;
    if (message->type != RAFT_INSTALL_SNAPSHOT || !meta->has_sql_tables ||
        host->ports.tables == NULL)
        return true;
    tables->deferred.until_us = 0;
    if (message->term < host->term || meta->index <= host->committed ||
        tables->file.synced >= meta->index)
        return true;
    /* If the log has the snapshot's last entry, the node keeps its log. */
    if (raft_log_term(host->raft, meta->index) == meta->term) return true;
    sql_step(host, (struct rows_event){.type = ROWS_EVENT_NEEDED});
    tables->fetch.offered = meta->index;
    tables->fetch.offered_us = host_now(host);
    if (message->install_snapshot.chunk.bytes.size == 0) defer_offer(host, from, message);
    return false;
}

bool sql_fetch_up_to(struct host *host, raft_index index)
{
    host->sql->fetch.offered = index;
    host->sql->fetch.offered_us = host->now_us;
    return host->sql->file.synced >= index;
}

/* Returns the lowest index of a copy that this node could use, or 0 if it needs none. */
static raft_index needed(const struct host *host)
{
    const struct sql *tables = host->sql;
    const struct fetch *fetch = &tables->fetch;
    raft_index own = host->replica.applied + half_applied(host);
    if (own < tables->file.base) own = tables->file.base;
    /* A source would otherwise send the same wrong copy for as long as it is asked. */
    if (own == tables->file.rejected && own < host->committed) own++;
    bool offered = fetch->offered > tables->file.synced &&
                   (fetch->offered > host->committed || lacks_record(host)) &&
                   host->now_us < fetch->offered_us + timeouts_us(host, COPY_TIMEOUTS);
    if (!rows_file_is_open(&tables->file) || tables->file.restore.is_pending) return 0;
    return offered ? fetch->offered : tables->file.position.index < tables->file.base ? own : 0;
}

/* Returns true if another member than the source has recently offered a copy that did not fit. */
static bool has_witness(const struct host *host)
{
    const struct fetch *fetch = &host->sql->fetch;
    return host->now_us < fetch->shortage_until_us && !raft_id_none(&fetch->witness) &&
           !raft_id_equal(&fetch->witness, &fetch->source);
}

/* Returns false while the disk has no space for a copy, unless a response from this source would
 * allow the node to delete its old file. Each request makes its source's WAL grow for a while. */
static bool is_worth_asking(const struct host *host)
{
    const struct fetch *fetch = &host->sql->fetch;
    return host->now_us >= fetch->shortage_until_us ||
           host->space.free_bytes >= fetch->needed_bytes || has_witness(host);
}

/* Every second attempt asks the leader, because it is the most likely to have the rows. */
static void begin(struct host *host)
{
    struct fetch *fetch = &host->sql->fetch;
    uint64_t attempt = fetch->attempts++;
    fetch->source = attempt % 2 == 0 || host->member_count == 0
                        ? host->leader
                        : host->members[attempt / 2 % host->member_count].id;
    if (raft_id_none(&fetch->source) || is_self(host, fetch->source.text) ||
        !is_worth_asking(host)) {
        fetch->again_us = retry_at(host);
        return;
    }
    fetch->stage = FETCH_RECEIVING;
    fetch->round = ++host->request_id;
    fetch->copy = fetch->size = fetch->offset = fetch->end = 0;
    fetch->again_us = fetch->moved_us = host->now_us;
}

static void give_up(struct host *host, uint64_t pause_us)
{
    host->sql->fetch.stage = FETCH_NONE;
    host->sql->fetch.again_us = host->now_us + pause_us;
}

static bool takes_window(const struct host *host)
{
    return host->sql->fetch.stage == FETCH_RECEIVING &&
           host->sql->fetch.writing <= host->settings.snapshot_window;
}

/* A node that can take no more pieces for now asks for the offset at the end of the copy. That
 * request returns no data, but keeps the source from abandoning the copy. After the last piece the
 * node stops asking, so that the source's WAL stops growing while the copy is checked. */
static void ask(struct host *host, raft_index min)
{
    struct fetch *fetch = &host->sql->fetch;
    struct mp_map note = scratch_map(host);
    mp_put_boolean(&note, "hold", true);
    mp_put_u64(&note, "offset", fetch->offset);
    mp_put_u64(&note, "size", fetch->size);
    mp_put_text(&note, "tables", "hold");
    /* A node without space may wait for days, and the leader's log must not grow meanwhile. */
    if (min == fetch->offered && !raft_id_none(&host->leader) && host->role != RAFT_LEADER &&
        fetch->needed_bytes == 0)
        note_send(host, &host->leader);

    fetch->again_us = retry_at(host);
    if (fetch->stage != FETCH_RECEIVING) return;
    fetch->again_us += (host->now_us - fetch->moved_us) / 8;

    note = scratch_map(host);
    mp_put_u64(&note, "copy", fetch->copy);
    mp_put_u64(&note, "min_index", min);
    mp_put_u64(&note, "offset",
               takes_window(host) || fetch->copy == 0 ? fetch->offset : fetch->size);
    if (takes_window(host)) fetch->end = UINT64_MAX;
    mp_put_u64(&note, "round", fetch->round);
    mp_put_text(&note, "tables", "ask");
    note_send(host, &fetch->source);
}

/* Each request makes the source send a window, so a request is not repeated while a slow link
 * delivers its response. */
void copies_arriving(struct host *host, const char *from)
{
    struct fetch *fetch = &host->sql->fetch;
    bool asked = fetch->stage == FETCH_RECEIVING && fetch->again_us > host->now_us;
    if (asked && strcmp(fetch->source.text, from) == 0 && fetch->again_us < retry_at(host))
        fetch->again_us = retry_at(host);
}

/* Deletes a damaged file that was set aside, and the node's own file if the copy fits then. */
static void delete_old_files(struct host *host)
{
    struct sql *tables = host->sql;
    if (!tables->file.busy &&
        host->space.free_bytes + tables->file.bytes >= tables->fetch.needed_bytes) {
        host_log(host, LOG_LEVEL_WARN,
                 "deletes its outdated SQL tables to make space for a copy, because two other "
                 "members have the rows");
        sql_step(host, (struct rows_event){.type = ROWS_EVENT_EVICT});
    }
    sql_submit(host, &(struct sql_job){.kind = SQL_DELETE, .file = SQL_ASIDE});
}

/* Called when a source has offered a copy that does not fit. The pause lets the disk be measured
 * again, because the last measurement may have counted an abandoned copy. */
static void note_shortage(struct host *host)
{
    struct fetch *fetch = &host->sql->fetch;
    bool is_second = has_witness(host);
    fetch->needed_bytes =
        fetch->size + host->space.next_bytes + host->settings.disk_reserve_bytes / 8;
    fetch->witness = fetch->source;
    if (is_second) fetch->witness = (struct raft_id){0};
    fetch->shortage_until_us = host->now_us + timeouts_us(host, SHORTAGE_TIMEOUTS);
    give_up(host, timeouts_us(host, 1));
    if (is_second) delete_old_files(host);
}

/* A copy must leave free space for the log and the next snapshot. */
static bool accept_copy(struct host *host, struct slice note)
{
    struct fetch *fetch = &host->sql->fetch;
    fetch->copy = note_number(note, "copy");
    fetch->index = note_number(note, "index");
    fetch->size = note_number(note, "size");
    bool fits = space_fits(host, fetch->size + host->space.next_bytes);
    host_log(host, fits ? LOG_LEVEL_INFO : LOG_LEVEL_WARN,
             "%s the SQL tables at index %" PRIu64 " from %s, %" PRIu64 " bytes",
             fits ? "fetches" : "has no disk space for", fetch->index, fetch->source.text,
             fetch->size);
    fetch->needed_bytes = 0;
    if (!fits) note_shortage(host);
    return fits;
}

static void take_piece(struct host *host, const struct raft_id *from, struct slice note)
{
    struct fetch *fetch = &host->sql->fetch;
    struct sql_job job = {.kind = SQL_RECEIVE,
                          .file = SQL_INCOMING,
                          .offset = note_number(note, "offset"),
                          .token = fetch->round};

    if (fetch->stage != FETCH_RECEIVING || note_number(note, "round") != fetch->round ||
        !raft_id_equal(from, &fetch->source))
        return;
    if (!mp_get_string(note, "bytes", &job.bytes)) {
        give_up(host, 0);
        return;
    }

    if (job.offset != fetch->offset || (fetch->copy == 0 && !accept_copy(host, note))) return;
    if (note_number(note, "copy") != fetch->copy || job.bytes.size > fetch->size - fetch->offset)
        return;

    /* A source that has not completed the purge may have deleted data in its read records and
     * search indexes, so this node purges again. */
    const raft_index purged = note_number(note, "purged");
    job.undoes_purge = purged < host->purged || purged < host->purging;
    if (job.undoes_purge) host->purged = 0;

    fetch->offset += job.bytes.size;
    fetch->end = note_number(note, "end");
    fetch->again_us = retry_at(host);
    fetch->moved_us = host->now_us;
    fetch->writing++;
    sql_submit(host, &job);

    if (fetch->offset < fetch->size) return;
    fetch->stage = FETCH_CHECKING;
    fetch->writing++;
    sql_submit(host,
               &(struct sql_job){.kind = SQL_CHECK, .file = SQL_INCOMING, .token = fetch->round});
}

/* Pieces are accepted from any node of the cluster, because a node that is far behind may know only
 * an earlier incarnation of its leader. */
void copies_on_note(struct host *host, const struct identity *from, struct slice note)
{
    const struct raft_id id = raft_id_of(from->id);
    struct member *member = member_find(host, from->id);
    struct slice kind = {0};
    if (from->cluster != host->identity.cluster) return;
    mp_get_string(note, "tables", &kind);
    if (slice_is(kind, "hold")) {
        if (sql_is_used(host)) pin_offer(host, host->now_us + timeouts_us(host, COPY_TIMEOUTS));
        if (member == NULL) return;
        member->copied_bytes = note_number(note, "offset");
        member->copy_bytes = note_number(note, "size");
    } else if (slice_is(kind, "piece") || slice_is(kind, "gone")) {
        take_piece(host, &id, note);
    } else if (slice_is(kind, "ask") && member != NULL && member_is_accepted(host, from)) {
        serve(host, member, note);
    }
}

static void received(struct host *host, const struct sql_job *job, const struct sql_report *report)
{
    assert(host->sql->fetch.writing > 0);
    struct fetch *fetch = &host->sql->fetch;
    fetch->writing--;
    fetch->moved_us = host->now_us;
    if (fetch->stage == FETCH_NONE || job->token != fetch->round) return;

    if (report->error.code != ERROR_OK) {
        host_log(host, LOG_LEVEL_ERROR, "the copy of the SQL tables from %s is given up%s: %s",
                 fetch->source.text,
                 report->error.code == ERROR_CORRUPT ? ", and that node's own file may be damaged"
                                                     : "",
                 report->error.text);
        give_up(host, timeouts_us(host, 1));
    } else if (job->kind == SQL_CHECK && report->position.index != fetch->index) {
        host_log(host, LOG_LEVEL_ERROR,
                 "the copy of the SQL tables from %s is given up: it is at index %" PRIu64
                 " instead of %" PRIu64 ", so a disk has lost writes",
                 fetch->source.text, report->position.index, fetch->index);
        give_up(host, timeouts_us(host, 1));
    } else if (job->kind == SQL_CHECK) {
        fetch->stage = FETCH_CHECKED;
    }
}

void copies_reported(struct host *host, const struct sql_job *job, const struct sql_report *report)
{
    if (report->thawed)
        host_log(host, LOG_LEVEL_WARN,
                 "stops sending the SQL tables, because their WAL would fill the disk");
    if (job->kind == SQL_READ) send_piece(host, job, report);
    if (job->file == SQL_INCOMING && job->kind != SQL_DELETE) received(host, job, report);
}

/* The copy replaces the file only if it is at least as recent as both the file and the state. */
static void adopt(struct host *host)
{
    struct sql *tables = host->sql;
    struct fetch *fetch = &tables->fetch;
    bool applied = fetch->index >= host->replica.applied + half_applied(host) &&
                   fetch->index >= tables->file.base;
    give_up(host, 0);
    if (!applied || fetch->index < tables->file.position.index) return;
    host_log(host, LOG_LEVEL_INFO, "has a copy of the SQL tables at index %" PRIu64, fetch->index);
    fetch->attempts = 0;
    sql_step(host, (struct rows_event){.type = ROWS_EVENT_ADOPT});
}

void copies_poll(struct host *host)
{
    struct sql *tables = host->sql;
    struct fetch *fetch = &tables->fetch;
    if (!host_runs(host)) return;

    if (host->now_us >= host->offer_until_us) pin_offer(host, 0);
    if (tables->to_freeze != 0 && !tables->file.busy) {
        if (tables->file.frozen.index < tables->to_freeze) sql_freeze(host);
        tables->to_freeze = 0;
    }

    raft_index min = needed(host);
    if (min == 0 || rows_file_is_wrong(&tables->file)) {
        fetch->stage = FETCH_NONE;
        fetch->again_us = 0;
        if (rows_file_is_open(&tables->file)) fetch->needed_bytes = 0;
        return;
    }

    if (fetch->stage == FETCH_CHECKED && !tables->file.busy) adopt(host);
    uint64_t patience_us = timeouts_us(host, fetch->copy == 0 ? FIRST_TIMEOUTS : COPY_TIMEOUTS);
    if (fetch->stage == FETCH_RECEIVING && fetch->writing == 0 &&
        host->now_us - fetch->moved_us > patience_us)
        give_up(host, 0);

    /* A measurement of the disk may record that a purge is complete. That must come before the
     * pieces of a copy, which may have to delete the record. */
    const bool may_end_purge = host->purging != 0 && host->space.measuring;
    if (fetch->stage == FETCH_NONE && rows_file_is_open(&tables->file) && !may_end_purge &&
        host->now_us >= fetch->again_us)
        begin(host);

    bool has_window = takes_window(host) && fetch->offset >= fetch->end;
    if (fetch->stage != FETCH_NONE && (has_window || host->now_us >= fetch->again_us))
        ask(host, min);
}
