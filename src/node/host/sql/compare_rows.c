/* A member's part in the comparison of rows. See compare_rows.h. */
#include "node/host/sql/internal.h"

#include "base/memory.h"
#include "node/host/core/consistency.h"

/* ---- the responses of the members ---- */

static struct row_witness *find_witness(const struct row_comparison *comparison, const char *id)
{
    for (size_t i = 0; i < comparison->witness_count; i++) {
        if (strcmp(comparison->witnesses[i].id.text, id) == 0) return &comparison->witnesses[i];
    }
    return NULL;
}

static struct row_witness *add_witness(struct row_comparison *comparison, const struct raft_id *id)
{
    comparison->witnesses =
        memory_grow(comparison->witnesses, comparison->witness_count, &comparison->witness_capacity,
                    sizeof *comparison->witnesses);
    comparison->witnesses[comparison->witness_count] = (struct row_witness){.id = *id};
    return &comparison->witnesses[comparison->witness_count++];
}

static void remove_witness(struct row_comparison *comparison, size_t at)
{
    buffer_deinit(&comparison->witnesses[at].response);
    buffer_deinit(&comparison->witnesses[at].cursor);
    comparison->witnesses[at] = comparison->witnesses[--comparison->witness_count];
}

struct slice compare_rows_response(const struct host *host, const char *id)
{
    const struct row_comparison *comparison = &host->sql->comparison;
    const struct row_witness *witness = find_witness(comparison, id);
    const struct slice note =
        witness != NULL ? buffer_slice(&witness->response) : (struct slice){0};
    return note_number(note, "round") == comparison->round ? note : (struct slice){0};
}

bool compare_rows_range(const struct host *host, const char *id, struct slice *range)
{
    const struct slice note = compare_rows_response(host, id);
    return note_number(note, "state") == host->sql->comparison.position.hash &&
           mp_map_get(note, "range", range);
}

static struct slice hash_of(struct slice range)
{
    struct slice hash = {0};
    mp_get_string(range, "hash", &hash);
    return hash;
}

/* A difference ends when the whole range at its cursor is equal. */
static void compare_with(struct host *host, struct row_witness *witness)
{
    struct row_comparison *comparison = &host->sql->comparison;
    const struct slice cursor = buffer_slice(&comparison->cursor);
    const char *id = witness->id.text;
    struct slice ours, theirs;
    if (is_self(host, id) || !compare_rows_range(host, host->identity.id, &ours) ||
        !compare_rows_range(host, id, &theirs))
        return;
    if (comparison->compared_round != comparison->round)
        comparison->compared_rows += note_number(ours, "count");
    comparison->compared_round = comparison->round;
    comparison->compared_us = host->now_us;

    const bool differed = witness->table[0] != 0;
    if (differed && !slice_equal(cursor, buffer_slice(&witness->cursor))) return;
    if (!slice_equal(hash_of(ours), hash_of(theirs))) {
        mp_get_text(ours, "table", witness->table, sizeof witness->table);
        buffer_clear(&witness->cursor);
        buffer_append_slice(&witness->cursor, cursor);
        if (!differed)
            host_log(host, LOG_LEVEL_ERROR,
                     "this node has other rows in the table %s than %s: run `moonclave repair "
                     "doctor --rows`",
                     witness->table, id);
    } else if (differed && comparison->limit == RANGE_ROWS_MAX) {
        host_log(host, LOG_LEVEL_INFO, "the rows that differed from those of %s are equal now", id);
        witness->table[0] = 0;
    }
}

/* Another member's response may arrive before the question. */
static void on_response(struct host *host, const struct raft_id *from, struct slice note)
{
    struct row_comparison *comparison = &host->sql->comparison;
    struct row_witness *witness = find_witness(comparison, from->text);
    if (witness == NULL) witness = add_witness(comparison, from);
    buffer_clear(&witness->response);
    buffer_append_slice(&witness->response, note);
    for (size_t i = 0; i < comparison->witness_count; i++)
        compare_with(host, &comparison->witnesses[i]);
}

/* ---- answering ---- */

/* Returns a random one of the members that differ, or null. */
static const struct row_witness *pick_differing(struct host *host)
{
    const struct row_comparison *comparison = &host->sql->comparison;
    const struct row_witness *picked = NULL;
    for (size_t i = 0, seen = 0; i < comparison->witness_count; i++) {
        if (comparison->witnesses[i].table[0] != 0 && random_next(&host->random) % ++seen == 0)
            picked = &comparison->witnesses[i];
    }
    return picked;
}

static void send_response(struct host *host, struct slice range)
{
    struct row_comparison *comparison = &host->sql->comparison;
    const struct row_witness *differing = pick_differing(host);
    struct buffer note = {0};
    struct mp_map map = mp_map_begin(&note);
    if (range.size > 0) mp_write_raw(mp_put(&map, "range"), range);
    if (differing != NULL)
        mp_write_string(mp_put(&map, "recheck"), buffer_slice(&differing->cursor));
    mp_put_u64(&map, "round", comparison->round);
    mp_put_text(&map, "rows", "answer");
    mp_put_u64(&map, "state", comparison->position.hash);
    comparison->stage = RANGE_ANSWERED;
    compare_rows_broadcast(host, &note);
}

static void on_question(struct host *host, struct slice note)
{
    struct row_comparison *comparison = &host->sql->comparison;
    struct slice cursor = {0};
    mp_get_string(note, "cursor", &cursor);
    buffer_clear(&comparison->cursor);
    buffer_append_slice(&comparison->cursor, cursor);
    if (mp_is_true(note, "in_pass")) {
        buffer_clear(&host->sql->passes.cursor);
        buffer_append_slice(&host->sql->passes.cursor, cursor);
    }
    comparison->round = note_number(note, "round");
    comparison->limit = note_number(note, "limit");
    comparison->position = (struct sql_position){.index = note_number(note, "index")};
    comparison->stage = RANGE_APPLYING;
    compare_rows_applied(host);
}

void compare_rows_on_note(struct host *host, const struct raft_id *from, struct slice note)
{
    struct slice kind = {0};
    mp_get_string(note, "rows", &kind);
    if (slice_is(kind, "answer"))
        on_response(host, from, note);
    else if (slice_is(kind, "question") && raft_id_equal(from, &host->leader))
        on_question(host, note);
}

void compare_rows_broadcast(struct host *host, struct buffer *note)
{
    const struct raft_id self = raft_id_of(host->identity.id);
    for (size_t i = 0; i < host->member_count; i++) {
        const struct raft_id *to = &host->members[i].id;
        if (!raft_id_equal(to, &self))
            host->ports.send_state_note(host->ports.context, to, buffer_slice(note));
    }
    compare_rows_on_note(host, &self, buffer_slice(note));
    buffer_deinit(note);
}

void compare_rows_applied(struct host *host)
{
    struct row_comparison *comparison = &host->sql->comparison;
    if (comparison->stage != RANGE_APPLYING ||
        host->replica.applied != comparison->position.index || !host_sql(host).readable)
        return;
    comparison->stage = RANGE_WRITING;
    comparison->position.hash = applied_hash(host);
    sql_step(host, (struct rows_event){.type = ROWS_EVENT_CUT});
}

/* Jobs run in order, so no later write changes the file before the range is read. */
static void hash_when_written(struct host *host)
{
    struct row_comparison *comparison = &host->sql->comparison;
    const struct rows_file *file = &host->sql->file;
    const struct host_sql tables = host_sql(host);
    const raft_index index = comparison->position.index;
    const bool is_missed = file->position.index > index ||
                           (comparison->stage == RANGE_APPLYING && host->replica.applied >= index);
    if (is_missed || !tables.readable) {
        send_response(host, (struct slice){0});
    } else if (tables.reached >= index && !file->busy && !comparison->has_job) {
        comparison->stage = RANGE_HASHING;
        comparison->has_job = true;
        sql_submit(host, &(struct sql_job){.kind = SQL_HASH_RANGE,
                                           .bytes = buffer_slice(&comparison->cursor),
                                           .size = comparison->limit});
    }
}

void compare_rows_poll(struct host *host)
{
    struct row_comparison *comparison = &host->sql->comparison;
    if (comparison->compared_us == 0 || !compare_rows_is_wanted(host))
        comparison->compared_us = host->now_us;
    for (size_t i = comparison->witness_count; i-- > 0;) {
        if (member_find(host, comparison->witnesses[i].id.text) == NULL)
            remove_witness(comparison, i);
    }
    if (comparison->stage == RANGE_APPLYING || comparison->stage == RANGE_WRITING)
        hash_when_written(host);
}

void compare_rows_reported(struct host *host, const struct sql_job *job,
                           const struct sql_report *report)
{
    if (job->kind != SQL_HASH_RANGE) return;
    host->sql->comparison.has_job = false;
    if (host->sql->comparison.stage != RANGE_HASHING) return;
    const bool has_range = report->error.code == ERROR_OK;
    send_response(host, has_range ? buffer_slice(&report->bytes) : (struct slice){0});
}

/* ---- status ---- */

bool compare_rows_is_wanted(const struct host *host)
{
    return comparing(host) && host->replica.has_sql && host->member_count > 1;
}

void compare_rows_write_status(const struct host *host, struct mp_map map)
{
    const struct row_comparison *comparison = &host->sql->comparison;
    const uint64_t since_us = comparison->compared_us;
    mp_put_u64(&map, "age_us", since_us != 0 ? host->now_us - since_us : 0);
    struct mp_map differing = mp_put_map(&map, "differing");
    for (size_t i = 0; i < comparison->witness_count; i++) {
        const struct row_witness *witness = &comparison->witnesses[i];
        if (witness->table[0] != 0) mp_put_text(&differing, witness->id.text, witness->table);
    }
    mp_put_u64(&map, "passes", host->sql->passes.count);
    mp_put_u64(&map, "rows", comparison->compared_rows);
}

void compare_rows_deinit(struct host *host)
{
    struct sql *sql = host->sql;
    while (sql->comparison.witness_count > 0)
        remove_witness(&sql->comparison, 0);
    memory_free(sql->comparison.witnesses);
    buffer_deinit(&sql->comparison.cursor);
    buffer_deinit(&sql->passes.cursor);
    buffer_deinit(&sql->passes.recheck);
    buffer_deinit(&sql->passes.reply);
}
