/*
 * The rows of the SQL tables. A model in plain lists follows the changes of each entry, and keeps
 * the hash of all rows after it. A node's file must have that hash at its own index, and that index
 * must allow the reads that the host does.
 *
 * Bits flip in a node's file, its WAL, and the copy that it receives. Reading a file with a flipped
 * bit may fail, but must never give other rows. A copy may be damaged only by a flip at its
 * receiver, so no node may send a damaged page, and no node may adopt one.
 *
 * A majority holds each row, in its files or its logs. So a run may end with nodes that lack rows
 * (`sql_lost`) only if faults have cost so many voters their files that the others are no
 * majority, and no member that has the rows can follow the log.
 */
#include "native/sim/extension.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "node/host/sql/internal.h"
#include "node/tables/integrity/checksums.h"
#include "node/tables/tables.h"
#include "replicated/rows/changes.h"
#include "tools/sim/disk/vfs_lossy.h"

#include <inttypes.h>

struct model_row {
    char table[ROWS_NAME_MAX];
    struct buffer cells; /* a msgpack map of the columns that are not nil */
    uint64_t key, hash;
};

struct model_step {
    raft_index index;
    uint64_t hash;
    size_t begin, end; /* these bytes of the history make the rows from nothing */
};

/* The rows after the newest entry, and a step for each entry that has changed them. */
struct sim_rows {
    struct buffer schema, history;
    struct model_row *rows;
    size_t count, capacity;
    struct model_step *steps;
    size_t step_count, step_capacity;
};

/* ---- the model ---- */

static struct slice table_of(const struct sim_rows *model, const char *name)
{
    struct slice table = {0};
    mp_map_get(buffer_slice(&model->schema), name, &table);
    return table;
}

/* Reads the name of the next column of a key, and returns the row's value there. */
static bool next_key(struct mp_reader *key, const struct model_row *row, struct slice *value)
{
    struct slice name;
    char text[ROWS_NAME_MAX];
    return mp_read_string(key, &name) && slice_to_text(name, text, sizeof text) &&
           mp_map_get(buffer_slice(&row->cells), text, value);
}

static int compare(struct slice a, struct slice b)
{
    struct mp_reader first = mp_reader_of(a), second = mp_reader_of(b);
    struct mp_item x, y;
    if (!mp_read(&first, &x) || !mp_read(&second, &y) || y.type == MP_NIL) return 0;
    return x.type == MP_STRING ? slice_compare(x.string, y.string)
                               : (x.integer > y.integer) - (x.integer < y.integer);
}

static bool has_column(struct slice table, struct slice name)
{
    struct mp_reader columns;
    struct slice column, other;
    mp_get_array(table, "columns", &columns);
    while (mp_skip(&columns, &column)) {
        if (mp_get_string(column, "name", &other) && slice_equal(name, other)) return true;
    }
    return name.data[0] == '_';
}

/* Drops the cells of columns that the table no longer has, and sets the row's hashes. */
static void seal(struct model_row *row, struct slice table)
{
    struct buffer kept = {0};
    struct mp_map map = mp_map_begin(&kept);
    struct mp_reader reader = mp_reader_of(buffer_slice(&row->cells));
    struct slice name, value;
    uint64_t cells = 0;
    mp_read_map(&reader, &(uint32_t){0});
    while (mp_read_string(&reader, &name) && mp_skip(&reader, &value)) {
        if (!has_column(table, name)) continue;
        mp_write_string(mp_put_pair(&map), name);
        mp_write_raw(&kept, value);
        cells += sql_cell_hash(name, value);
    }
    buffer_deinit(&row->cells);
    row->cells = kept;
    row->hash = sql_row_hash(slice_text(row->table), cells);
    row->key = hash_bytes(row->table, strlen(row->table));
    mp_get_array(table, "key", &reader);
    while (next_key(&reader, row, &value))
        row->key = hash_seeded(value.data, value.size, row->key);
}

static void remove_row(struct sim_rows *model, size_t at)
{
    buffer_deinit(&model->rows[at].cells);
    model->rows[at] = model->rows[--model->count];
}

static void put_cell(struct mp_map *cells, struct slice name, struct mp_reader *values)
{
    struct mp_reader ahead = *values;
    struct mp_item item;
    struct slice value;
    if (!mp_read(&ahead, &item) || !mp_skip(values, &value) || item.type == MP_NIL) return;
    mp_write_string(mp_put_pair(cells), name);
    if (item.type == MP_BOOLEAN)
        mp_write_integer(cells->out, item.boolean);
    else if (item.type == MP_STRING)
        mp_write_string(cells->out, item.string);
    else
        mp_write_raw(cells->out, value);
}

/* Gives a row the defaults of the columns that a new schema has added. */
static void add_defaults(struct model_row *row, struct slice table)
{
    struct buffer all = {0};
    struct mp_map cells = mp_map_begin(&all);
    struct mp_reader reader = mp_reader_of(buffer_slice(&row->cells));
    struct slice column, name, value;
    char text[ROWS_NAME_MAX];
    mp_read_map(&reader, &(uint32_t){0});
    while (mp_read_string(&reader, &name))
        put_cell(&cells, name, &reader);
    mp_get_array(table, "columns", &reader);
    while (mp_skip(&reader, &column) && mp_get_string(column, "name", &name)) {
        slice_to_text(name, text, sizeof text);
        if (mp_map_get(buffer_slice(&row->cells), text, &value) ||
            !mp_map_get(column, "default", &value))
            continue;
        struct mp_reader initial = mp_reader_of(value);
        put_cell(&cells, name, &initial);
    }
    buffer_deinit(&row->cells);
    row->cells = all;
    seal(row, table);
}

static void put(struct sim_rows *model, const char *name, struct mp_reader values)
{
    struct model_row row = {0};
    struct mp_map cells = mp_map_begin(&row.cells);
    struct mp_reader columns;
    struct slice column, column_name;
    memcpy(row.table, name, sizeof row.table);
    put_cell(&cells, slice_text("_index"), &values);
    put_cell(&cells, slice_text("_number"), &values);
    mp_get_array(table_of(model, name), "columns", &columns);
    while (mp_skip(&columns, &column) && mp_get_string(column, "name", &column_name))
        put_cell(&cells, column_name, &values);
    seal(&row, table_of(model, name));
    for (size_t at = model->count; at-- > 0;) {
        if (model->rows[at].key == row.key) remove_row(model, at);
    }
    model->rows = memory_grow(model->rows, model->count, &model->capacity, sizeof *model->rows);
    model->rows[model->count++] = row;
}

static bool is_deleted(const struct model_row *row, struct slice table, uint64_t kind,
                       struct mp_reader values)
{
    struct slice from, to, wanted, value = {0};
    struct mp_reader key;
    mp_skip(&values, &from);
    if (kind == ROWS_EXPIRE)
        return mp_map_get(buffer_slice(&row->cells), "_index", &value) && compare(value, from) <= 0;
    mp_skip(&values, &to);
    mp_get_array(table, "key", &key);
    while (next_key(&key, row, &value)) {
        if (!mp_skip(&values, &wanted)) return compare(value, from) >= 0 && compare(value, to) <= 0;
        if (compare(value, wanted) != 0) return false;
    }
    return true;
}

static void follow(struct sim_rows *model, struct slice change)
{
    struct mp_reader reader = mp_reader_of(change);
    struct slice subject = {0};
    char name[ROWS_NAME_MAX] = "";
    uint64_t kind = 0;
    mp_read_array(&reader, &(uint32_t){0});
    mp_read_u64(&reader, &kind);
    if (kind == ROWS_SCHEMA) {
        mp_skip(&reader, &subject);
        buffer_clear(&model->schema);
        buffer_append_slice(&model->schema, subject);
    } else if (mp_read_string(&reader, &subject)) {
        slice_to_text(subject, name, sizeof name);
    }
    if (kind == ROWS_PUT) put(model, name, reader);
    for (size_t at = model->count; kind != ROWS_PUT && at-- > 0;) {
        struct model_row *row = &model->rows[at];
        struct slice table = table_of(model, row->table);
        if (table.size == 0 ||
            (strcmp(row->table, name) == 0 && is_deleted(row, table, kind, reader)))
            remove_row(model, at);
        else if (kind == ROWS_SCHEMA)
            add_defaults(row, table);
    }
}

static struct model_step step_at(const struct sim_rows *model, raft_index index)
{
    size_t at = model ? model->step_count : 0;
    while (at > 0 && model->steps[at - 1].index > index)
        at--;
    return at > 0 ? model->steps[at - 1] : (struct model_step){0};
}

uint64_t rows_hash_after(const struct sim *sim, raft_index index)
{
    return step_at(sim->extra->rows, index).hash;
}

static struct slice changes_up_to(const struct sim_rows *model, raft_index index)
{
    const struct model_step step = step_at(model, index);
    return step.end > 0 ? slice_of(model->history.data + step.begin, step.end - step.begin)
                        : (struct slice){0};
}

/* A run that is driven by hand has no model, because it may have very many rows. */
void rows_changed(struct sim_node *node, raft_index index, struct slice changes)
{
    struct sim *sim = node->sim;
    struct model_step step = step_at(sim->extra->rows, UINT64_MAX);
    if (changes.size == 0 || index <= step.index || node->dying || sim->options.manual) return;
    if (!sim->extra->rows) sim->extra->rows = memory_zero(1, sizeof *sim->extra->rows);
    struct sim_rows *model = sim->extra->rows;
    struct buffer all = {0};
    struct slice change;
    if (ledger_record(&sim->extra->ledger, index)->restored) {
        while (model->count > 0)
            remove_row(model, 0);
        buffer_append_slice(&all, changes_up_to(model, sim->extra->restores.rows_index));
        step.begin = model->history.size;
    }
    buffer_append_slice(&all, changes);
    for (struct mp_reader reader = mp_reader_of(buffer_slice(&all)); mp_skip(&reader, &change);)
        follow(model, change);
    buffer_append_slice(&model->history, buffer_slice(&all));
    buffer_deinit(&all);
    step = (struct model_step){.index = index, .begin = step.begin, .end = model->history.size};
    for (size_t at = 0; at < model->count; at++)
        step.hash += model->rows[at].hash;
    model->steps =
        memory_grow(model->steps, model->step_count, &model->step_capacity, sizeof *model->steps);
    model->steps[model->step_count++] = step;
}

void rows_free(struct sim *sim)
{
    struct sim_rows *model = sim->extra->rows;
    if (!model) return;
    while (model->count > 0)
        remove_row(model, 0);
    memory_free(model->rows);
    memory_free(model->steps);
    buffer_deinit(&model->schema);
    buffer_deinit(&model->history);
    memory_free(model);
}

void rows_make_file(struct sim *sim, struct sql_position position, struct buffer *out)
{
    struct vfs_lossy *vfs = vfs_lossy_new("backup", position.index);
    struct tables_writer *store =
        tables_writer_new(&(struct tables_writer_options){.folder = "/backup", .vfs = "backup"});
    const struct sql_job write = {.kind = SQL_WRITE,
                                  .position = position,
                                  .bytes = changes_up_to(sim->extra->rows, position.index),
                                  .copy = 1};
    struct sql_report report;
    struct slice file = {0};
    vfs_lossy_seed_sqlite(vfs);
    tables_writer_run(store, &(struct sql_job){.kind = SQL_OPEN}, &report);
    tables_writer_run(store, &write, &report);
    vfs_lossy_file_read(vfs, "/backup/" SQL_FILE, &file);
    buffer_append_slice(out, file);
    tables_writer_free(store);
    vfs_lossy_seed_sqlite(NULL);
    vfs_lossy_free(vfs);
}

/* ---- damage ---- */

static bool damage_is_planned(const struct sim *sim)
{
    return sim->phase == PHASE_SAFETY && !sim->options.manual && !sim->extra->options.lost_writes &&
           (!sim->options.workload || sim->extra->options.divergence) &&
           sim->plan.weight[FAULT_bit_rot] + sim->plan.weight[FAULT_crash] > 0 &&
           !(sim->options.trim.kinds >> FAULT_bit_rot & 1);
}

/* One file at a time is damaged, and only while another node has the rows. A file may get more
 * flips, because most are overwritten before anything reads them. */
static bool may_damage(struct sim_node *node)
{
    struct sim *sim = node->sim;
    bool others_have = false;
    if (!node->disk.tables.vfs || !damage_is_planned(sim)) return false;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        bool again = &sim->nodes[n] == node && node->disk.extra->sql_flipped;
        if (sim->nodes[n].disk.extra->sql_harmed && !again) return false;
        if (&sim->nodes[n] != node && node_up(&sim->nodes[n]))
            others_have |= host_sql(sim->nodes[n].host).readable;
    }
    return others_have;
}

/* Returns false if the file is missing or empty. */
static bool flip_bit(struct sim_node *node, const char *name)
{
    struct slice content = {0};
    vfs_lossy_file_read(node->disk.tables.vfs, name, &content);
    if (content.size == 0) return false;
    uint64_t bit = world_draw(node->sim, STREAM_SQL, 8 * content.size);
    uint8_t byte = (uint8_t)(content.data[bit / 8] ^ 1 << bit % 8);
    TRACE(node->sim, node, "a bit flips in byte %" PRIu64 " of %s", bit / 8, name);
    vfs_lossy_damage(node->disk.tables.vfs, name, bit / 8, slice_of(&byte, 1));
    return true;
}

static void flip_own(struct sim_node *node)
{
    bool in_wal = world_chance(node->sim, STREAM_SQL, 400);
    if (!flip_bit(node, in_wal ? SIM_SQL_FOLDER "/" SQL_FILE "-wal" : SIM_SQL_FOLDER "/" SQL_FILE))
        return;
    COUNT(node->sim, sql_flipped);
    node->disk.extra->sql_harmed = node->disk.extra->sql_flipped = true;
}

/* A running node's file or the copy that it receives may get a flipped bit after any job. The
 * writer's cache is emptied, because it would hide the damage from SELECTs. */
static void flip_after(struct sim_node *node, const struct sql_job *job)
{
    struct sim *sim = node->sim;
    struct extension_disk *extra = node->disk.extra;
    sqlite3 *db = tables_writer_connection(node->disk.tables.store);
    if (job->kind == SQL_RECEIVE && job->file == SQL_INCOMING) {
        if (job->offset == 0) extra->sql_copy_flipped = false;
        if (extra->sql_copy_flipped || !damage_is_planned(sim) ||
            !world_chance(sim, STREAM_SQL, 30))
            return;
        extra->sql_copy_flipped = flip_bit(node, SIM_SQL_FOLDER "/tables.incoming");
        COUNT(sim, sql_copies_flipped);
    } else if (db != NULL && may_damage(node) &&
               world_chance(sim, STREAM_SQL, extra->sql_flipped ? 100 : 3)) {
        flip_own(node);
        sqlite3_db_release_memory(db);
    }
}

void rows_damage(struct sim_node *node)
{
    struct sim *sim = node->sim;
    struct vfs_lossy *vfs = node->disk.tables.vfs;
    if (!may_damage(node) || !world_chance(sim, STREAM_SQL, 150)) return;
    if (world_chance(sim, STREAM_SQL, 500)) {
        flip_own(node);
        return;
    }
    TRACE(sim, node, "the file of its tables is damaged");
    COUNT(sim, sql_damaged);
    node->disk.extra->sql_harmed = true;
    vfs_lossy_file_remove(vfs, SIM_SQL_FOLDER "/" SQL_FILE);
    if (world_chance(sim, STREAM_SQL, 500)) return;
    vfs_lossy_file_remove(vfs, SIM_SQL_FOLDER "/" SQL_FILE "-wal");
    vfs_lossy_file_write(vfs, SIM_SQL_FOLDER "/" SQL_FILE,
                         slice_text("This is not a database of SQLite."));
}

/* ---- the checks ---- */

/* A node also needs a copy if it was not sent the file of a backup that is restored. */
static void follow_upload(struct extension_disk *extra, const struct sql_job *job,
                          const struct sql_report *report)
{
    if (job->file == SQL_OF_BACKUP && job->kind != SQL_DELETE)
        extra->sql_upload = report->position.index;
    if (job->kind != SQL_RESTORE || job->from.index == 0) return;
    if (report->error.code == ERROR_CORRUPT && extra->sql_upload != job->from.index)
        extra->sql_harmed = true;
    /* A restore uses up the file, so a second restore of the same backup needs it again. */
    if (report->error.code == ERROR_OK) extra->sql_upload = 0;
}

static void check_job(struct sim_node *node, const struct sql_job *job,
                      const struct sql_report *report)
{
    struct sim *sim = node->sim;
    struct extension_disk *extra = node->disk.extra;
    struct sim_sql *tables = &node->disk.tables;
    const struct raft_snapshot_meta *snapshot = &node->disk.snapshots.meta;
    struct sql_digest file;
    const struct fetch *fetch = &node->host->sql->fetch;
    if (job->file == SQL_INCOMING && (fetch->stage == FETCH_NONE || fetch->round != job->token))
        return; /* The copy was given up, perhaps because a piece could not be written. */
    follow_upload(node->disk.extra, job, report);
    if (job->file == SQL_QUEUE && job->offset > sim->plan.settings.uncommitted_bytes_max / 16)
        COUNT(sim, sql_queued);
    if ((job->kind == SQL_DISCARD || report->error.code == ERROR_CORRUPT) &&
        !(job->file == SQL_INCOMING ? extra->sql_copy_flipped : extra->sql_harmed))
        violation_report(sim, node, "rows_sound",
                         "a file of tables is taken for damaged without a cause: %s",
                         report->error.text);
    const struct row_comparison *comparison = &node->host->sql->comparison;
    if (job->kind == SQL_HASH_RANGE && comparison->stage == RANGE_HASHING && !sim->options.manual &&
        rows_hash_after(sim, tables->index) != rows_hash_after(sim, comparison->position.index))
        violation_report(sim, node, "rows_agree",
                         "it compares other rows than those of index %" PRIu64,
                         comparison->position.index);
    if (job->kind == SQL_SCAN && extra->sql_scan_failed)
        violation_report(sim, node, "rows_sound",
                         "it keeps a file in which a scan has found damage");
    if (job->kind == SQL_SCAN) extra->sql_scan_failed = report->error.code == ERROR_CORRUPT;
    if (sql_changes_file(job->kind) && job->kind != SQL_WRITE) extra->sql_scan_failed = false;
    if (!sql_changes_file(job->kind) || report->error.code != ERROR_OK || sim->options.manual)
        return;
    if (job->kind == SQL_DISCARD && extra->sql_flipped) COUNT(sim, sql_flips_found);
    if (job->kind != SQL_OPEN && job->kind != SQL_WRITE) extra->sql_flipped = false;
    if (extra->sql_stale) return; /* Only its copies and backups must be right. */
    const int result = tables_writer_digest(tables_writer_connection(tables->store), &file);
    if (sql_take_damage(NULL) != NULL && extra->sql_flipped) return;
    if (result != SQLITE_OK || file.hash != rows_hash_after(sim, file.position.index))
        violation_report(sim, node, "rows_agree",
                         "its %" PRIu64 " rows are not those of index %" PRIu64, file.rows,
                         file.position.index);
    if (snapshot->has_sql_tables && file.position.index < snapshot->index &&
        !node->disk.extra->sql_harmed)
        violation_report(sim, node, "rows_durable",
                         "it has rows up to index %" PRIu64 ", and a snapshot at %" PRIu64,
                         file.position.index, snapshot->index);
    COUNT(sim, sql_checked);
    if (job->kind == SQL_OPEN && file.position.index > snapshot->index) COUNT(sim, sql_ahead);
    if (job->kind == SQL_ADOPT) COUNT(sim, sql_copied);
    if (job->kind == SQL_RESTORE && file.rows > 0) COUNT(sim, sql_restored);
    /* A copy may come from a node that does not know yet that its state is wrong. */
    if (job->kind == SQL_ADOPT)
        node->disk.extra->sql_harmed =
            file.position.hash != history_at(sim, file.position.index)->host_state;
}

/* A node may also delete its file to make space for a copy, and may crash during that job. */
/* The node may not have found planted damage yet. */
void rows_check_indexes(struct sim_node *node)
{
    const struct extension_disk *extra = node->disk.extra;
    if (!extra->sql_flipped && !extra->sql_stale) agreement_check_indexes(node);
}

void rows_job_begins(struct sim_node *node, const struct sql_job *job)
{
    if (job->kind == SQL_DISCARD && node->host->sql->fetch.needed_bytes > 0)
        node->disk.extra->sql_harmed = true;
    lost_writes_before_job(node, job);
}

void rows_written(struct sim_node *node, const struct sql_job *job, const struct sql_report *report)
{
    lost_writes_after_job(node, job, report);
    check_job(node, job, report);
    flip_after(node, job);
}

void rows_offered(struct sim_node *node)
{
    struct sim_sql *tables = &node->disk.tables;
    struct sim *sim = node->sim;
    if (sim->options.manual) return;
    if (lacks_record(node->host)) COUNT(sim, sql_record_lacking);
    /* A repair does not sync the file, because its rows are wrong. */
    if (machine_is_wrong(node) || host_consistency(node->host) == HOST_DIVERGED)
        node->disk.extra->sql_harmed = true;
    struct host_sql shown = host_sql(node->host);
    if (!shown.readable) return;
    if (tables->index > host_applied(node->host).index ||
        (tables->index < shown.reached &&
         rows_hash_after(sim, tables->index) != rows_hash_after(sim, shown.reached)))
        violation_report(sim, node, "rows_fresh",
                         "it allows a read at index %" PRIu64 " of a file at %" PRIu64,
                         shown.reached, tables->index);
}

/* Returns true if the entries after `from` and up to `to` restore a backup, or change the rows of a
 * table that the statement names. */
static bool affects(const struct sim_rows *model, raft_index from, raft_index to, struct slice sql)
{
    if (step_at(model, from).begin != step_at(model, to).begin) return true;
    struct mp_reader changes =
        mp_reader_of(slice_from(changes_up_to(model, to), changes_up_to(model, from).size));
    char word[ROWS_NAME_MAX];
    for (struct row_change change; change_read(&changes, &change);) {
        for (size_t at = 0; sql_next_word(sql, &at, word);) {
            if (slice_is(change.table, word)) return true;
        }
    }
    return false;
}

void rows_selected(struct sim_node *node, const struct host_select *select)
{
    struct sim *sim = node->sim;
    const raft_index reached = node->disk.tables.index, applied = (uint32_t)select->tag;
    struct slice sql;
    if (reached < applied && rows_hash_after(sim, reached) != rows_hash_after(sim, applied) &&
        mp_get_string(select->bytes, "sql", &sql) &&
        affects(sim->extra->rows, reached, applied, sql))
        violation_report(sim, node, "rows_fresh",
                         "it runs a SELECT of index %" PRIu64 " on a file at %" PRIu64, applied,
                         reached);
}

/* ---- the reads of commands and queries ---- */

/* A lookup may be too slow for the event loop, find the file locked, or meet a flipped bit. */
void rows_look_up(void *context, const struct row_lookup *lookup, struct lookup_result *answer)
{
    struct sim_node *node = context;
    struct sim *sim = node->sim;
    sqlite3 *db = tables_writer_connection(node->disk.tables.store);
    COUNT(sim, sql_lookups);
    if (sim->phase == PHASE_SAFETY && !sim->options.manual && world_chance(sim, STREAM_SQL, 10)) {
        COUNT(sim, sql_lookups_delayed);
        answer->error.code = lookup->may_block ? ERROR_UNAVAILABLE : ERROR_TIMEOUT;
        return;
    }
    if (db != NULL && node->disk.extra->sql_flipped && world_chance(sim, STREAM_SQL, 500) &&
        may_damage(node)) {
        flip_own(node);
        sqlite3_db_release_memory(db);
    }
    node_ports.look_up(context, lookup, answer);
    if (answer->error.code == ERROR_CORRUPT) {
        COUNT(sim, sql_lookups_damaged);
        if (!node->disk.extra->sql_harmed)
            violation_report(sim, node, "rows_sound", "a lookup finds damage without a cause: %s",
                             answer->error.text);
    }
    if (answer->error.code != ERROR_OK || answer->index <= lookup->base) return;
    if (answer->index <= lookup->applied) COUNT(sim, sql_lookups_overtaken);
    if (answer->bytes.size > 0) COUNT(sim, sql_replayed);
}

/* A query cannot record a wrong read in the state. So the apps of the specs reply with this text,
 * which is then noticed at any consistency level, and even if the reply is lost. */
void rows_check_reply(struct sim_node *node, struct slice reply)
{
    static const char text[] = "the rows differ from the state";
    if (reply.size > 0 && memmem(reply.data, reply.size, text, sizeof text - 1))
        violation_report(node->sim, node, "rows_read", "a query finds that %s", text);
}

/* ---- lost files ---- */

bool rows_are_lacking(const struct sim *sim)
{
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        const struct sim_node *node = &sim->nodes[n];
        if (node->disk.extra->sql_harmed && node_up(node) && host_sql(node->host).lacking)
            return true;
    }
    return false;
}

static bool is_unharmed(void *sim, const struct raft_id *id)
{
    const struct sim_node *node = node_find(sim, id);
    return !node->wiped && !node->idle && !node->disk.extra->sql_harmed;
}

/* Does this node have the rows of its state, and a log that the others can continue from this index
 * on? */
static bool can_supply(struct sim_node *node, raft_index base)
{
    if (node->wiped || !node_up(node) || !host_raft(node->host) || host_sql(node->host).lacking)
        return false;
    if (host_consistency(node->host) == HOST_DIVERGED) return false;
    raft_term term = ledger_record(&node->sim->extra->ledger, base)->committed_term;
    return host_committed(node->host) >= base || raft_log_term(host_raft(node->host), base) == term;
}

const struct sim_configuration *rows_newest_configuration(const struct sim *sim)
{
    const struct sim_configuration *newest = NULL;
    for (size_t i = 0; i < sim->extra->ledger.configuration_count; i++) {
        const struct sim_configuration *it = &sim->extra->ledger.configurations[i];
        if (it->committed && (!newest || it->index > newest->index)) newest = it;
    }
    return newest;
}

bool rows_are_lost(struct sim *sim)
{
    if (!rows_are_lacking(sim)) return false;
    const struct sim_configuration *newest = rows_newest_configuration(sim);
    raft_index base = 0;
    if (!newest || raft_quorum_has(&newest->parsed, is_unharmed, sim)) return false;
    for (struct sim_node *node = sim->nodes; node < sim->nodes + sim->plan.nodes; node++) {
        if (configuration_names(&newest->parsed, node) && node->disk.snapshots.base > base)
            base = node->disk.snapshots.base;
    }
    for (struct sim_node *node = sim->nodes; node < sim->nodes + sim->plan.nodes; node++) {
        if (configuration_names(&newest->parsed, node) && can_supply(node, base)) return false;
    }
    return true;
}
