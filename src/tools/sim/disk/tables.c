/*
 * A node's SQL tables: the real writer on a lossy disk of its own, which exists from the first job
 * on. Jobs take time, meet a full disk, and fail or crash at any call. The copy on which the app's
 * invariants run has the same writer, without delays or faults.
 */
#include "tools/sim/disk/internal.h"

#include "base/memory.h"
#include "node/tables/reading/reader.h"
#include "node/tables/tables.h"
#include "tools/sim/disk/vfs_lossy.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>

static bool rename_file(void *vfs, const char *from, const char *to)
{
    return vfs_lossy_rename(vfs, from, to);
}

static void schedule(struct sim_node *node, unsigned lane)
{
    struct sim *sim = node->sim;
    uint64_t delay_us =
        world_draw_between(sim, STREAM_SQL, sim->plan.write_min_us, sim->plan.write_max_us);
    if (sim->phase == PHASE_SAFETY && !sim->options.manual && world_chance(sim, STREAM_SQL, 20))
        delay_us +=
            world_draw(sim, STREAM_SQL, DRAW_ONE(sim, STREAM_SQL, 1, 2, 8) * sim->plan.election_us);
    world_push_to(node, delay_us, EVENT_TABLES, lane);
}

/* Creates the writer, and its disk if there is none yet. */
static void begin_writer(struct sim_sql *tables, uint64_t seed)
{
    if (!tables->vfs) {
        static unsigned made; /* names are global in SQLite, and no run depends on them */
        snprintf(tables->name, sizeof tables->name, "tables-%u", ++made);
        tables->vfs = vfs_lossy_new(tables->name, seed);
    }
    tables->store = tables_writer_new(&(struct tables_writer_options){.folder = SIM_SQL_FOLDER,
                                                                      .context = tables->vfs,
                                                                      .vfs = tables->name,
                                                                      .rename = rename_file});
}

void sql_note(void *context, const struct sql_job *job)
{
    struct sim_node *node = node_port(context);
    if (!node) return;

    struct sim_sql *tables = &node->disk.tables;
    if (!tables->store)
        begin_writer(tables, tables->vfs ? 0 : world_draw(node->sim, STREAM_SQL, UINT64_MAX));

    struct sql_lane *lane = &tables->lanes[job->file == SQL_QUEUE];
    lane->queue = memory_grow(lane->queue, lane->count, &lane->capacity, sizeof *lane->queue);
    struct sql_work *work = &lane->queue[lane->count++];
    *work = (struct sql_work){.job = *job};
    buffer_append_slice(&work->bytes, job->bytes);
    work->job.bytes = buffer_slice(&work->bytes);
    if (lane->count == 1) schedule(node, job->file == SQL_QUEUE);

    if (node->sim->sql_bytes <= vfs_lossy_size(tables->vfs))
        node->sim->sql_bytes = vfs_lossy_size(tables->vfs) + 1;
}

void sql_read_rows(void *context, const struct row_lookup *lookup, struct lookup_result *found)
{
    const struct sim_node *node = context;
    tables_writer_look_up(node->disk.tables.store, lookup, found);
}

static void work_free(struct sql_work *work)
{
    buffer_deinit(&work->bytes);
    buffer_deinit(&work->report.bytes);
}

static void run(struct sim_node *node, struct sql_work *work)
{
    struct sim *sim = node->sim;
    struct sim_sql *tables = &node->disk.tables;
    enum vfs_lossy_fault fault = (enum vfs_lossy_fault)DRAW_ONE(sim, STREAM_SQL, VFS_LOSSY_CRASH,
                                                                VFS_LOSSY_FULL, VFS_LOSSY_ERROR);
    bool faulty = sim->phase == PHASE_SAFETY && sim->plan.sql_fail;
    bool strikes = faulty && world_chance(sim, STREAM_SQL, work->job.kind == SQL_ADOPT ? 200 : 15);
    vfs_lossy_fail(tables->vfs, fault, strikes ? 1 + world_draw(sim, STREAM_SQL, 24) : 0);
    vfs_lossy_quota(tables->vfs, node->disk.full_until_us > sim->world.now_us
                                     ? vfs_lossy_size(tables->vfs) + 1
                                     : 0);

    /* SQLite's salts come from this disk's seed, so that the written bytes depend on nothing
     * else. */
    vfs_lossy_seed_sqlite(tables->vfs);
    tables_writer_run(tables->store, &work->job, &work->report);
    vfs_lossy_seed_sqlite(NULL);
    vfs_lossy_fail(tables->vfs, fault, 0);

    const struct error *error = &work->report.error;
    TRACE(sim, node, "tables: job %d at index %" PRIu64 ", offset %" PRIu64 ": %s",
          (int)work->job.kind, work->report.position.index, work->job.offset,
          error->code == ERROR_OK ? "done" : error->text);
    trace_mix(sim, (uint64_t)work->job.kind << 8 | error->code);

    if (vfs_lossy_crashed(tables->vfs)) {
        node_crash(node);
        return;
    }

    if (error->code == ERROR_IO && strikes) node->expects_fatal = true;
    if (sql_changes_file(work->job.kind) && error->code == ERROR_OK)
        tables->index = work->report.position.index;
    world_push_to(node, world_draw(sim, STREAM_SQL, sim->plan.report_max_us + 1), EVENT_TABLES,
                  2 + (work->job.file == SQL_QUEUE));
}

/* The event's number is a lane whose first job is done next, or 2 more if that job is reported. */
void sql_on_event(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    struct sql_lane *lane = &node->disk.tables.lanes[event->number % 2];
    if (event->number < 2) {
        run(node, &lane->queue[0]);
        return;
    }
    struct sql_work work = lane->queue[0];
    memmove(lane->queue, lane->queue + 1, --lane->count * sizeof work);
    if (lane->count > 0) schedule(node, event->number % 2);
    node_enter(node);
    host_sql_done(node->host, &work.job, &work.report);
    work_free(&work);
    node_leave(node);
}

/* Any crash may be a power cut for the tables. That is consistent with the log's disk, which keeps
 * its reported writes after a kill and after a power cut alike. */
void sql_end_process(struct sim_node *node)
{
    struct sim_sql *tables = &node->disk.tables;
    if (!tables->store) return;
    uint64_t kind = world_draw(node->sim, STREAM_SQL, 3);
    if (!node->stopped && kind == 0) vfs_lossy_kill(tables->vfs);
    if (!node->stopped && kind > 0)
        vfs_lossy_power_cut(tables->vfs, kind == 1 ? VFS_LOSSY_LOSE_ALL : VFS_LOSSY_LOSE_SOME);
    tables_writer_free(tables->store);
    tables->store = NULL;
    for (struct sql_lane *lane = tables->lanes; lane < tables->lanes + 2; lane++) {
        while (lane->count > 0)
            work_free(&lane->queue[--lane->count]);
    }
}

/* ---- the private copy ---- */

static void run_on_copy(struct sim_sql *copy, enum sql_kind kind, struct slice changes)
{
    struct sql_report report = {0};
    const struct sql_job job = {.kind = kind, .position.index = ++copy->index, .bytes = changes};
    tables_writer_run(copy->store, &job, &report);
    assert(report.error.code == ERROR_OK); /* The machine has checked the changes. */
    buffer_deinit(&report.bytes);
}

void sim_select(struct sim *sim, struct slice changes, struct slice select,
                struct select_outcome *outcome)
{
    struct sim_sql *copy = &sim->rows;
    if (!copy->store) {
        begin_writer(copy, sim->options.seed);
        run_on_copy(copy, SQL_OPEN, changes);
    }
    if (changes.size > 0) run_on_copy(copy, SQL_WRITE, changes);

    vfs_lossy_seed_sqlite(copy->vfs);
    sql_select_on(tables_writer_connection(copy->store), select, sim->plan.settings.value_bytes_max,
                  outcome);
    vfs_lossy_seed_sqlite(NULL);
}

void sql_deinit(struct sim_sql *tables)
{
    vfs_lossy_free(tables->vfs);
    memory_free(tables->lanes[0].queue);
    memory_free(tables->lanes[1].queue);
}
