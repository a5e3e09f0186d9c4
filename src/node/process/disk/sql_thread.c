/*
 * The two threads that write the SQL tables (host_ports.tables). One runs the jobs that use the
 * queue of changes, and the other runs all remaining jobs. They start with the first job, so a node
 * whose app has no tables has neither thread. The event loop collects their reports.
 */
#include "node/process/internal.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "node/net/thread.h"
#include "node/process/disk/history.h"
#include "node/process/disk/select_threads.h"
#include "node/store/file.h"
#include "node/tables/tables.h"

#include <assert.h>

struct work {
    STAILQ_ENTRY(work) link;
    struct sql_job job; /* its bytes follow the struct */
    struct sql_report report;
};

STAILQ_HEAD(work_list, work);

struct lane {
    struct sql_thread *thread;
    uv_thread_t id;
    uv_cond_t has_work;
    struct work_list queue;
    atomic_uint disk_calls; /* see store_count_disk_calls */
};

struct sql_thread {
    struct net *net;
    const char *folder;
    struct tables_writer *tables; /* the event loop uses it only for cached lookups */
    struct lookup_thread *lookups;
    struct select_threads *readers;
    atomic_bool stopping;

    uv_mutex_t mutex; /* guards the lists */
    struct lane lanes[2];
    struct work_list done;
};

static void lane_main(void *context)
{
    struct lane *lane = context;
    struct sql_thread *thread = lane->thread;
    store_count_disk_calls(&lane->disk_calls);

    uv_mutex_lock(&thread->mutex);
    while (!atomic_load(&thread->stopping)) {
        struct work *work = STAILQ_FIRST(&lane->queue);
        if (work == NULL) {
            uv_cond_wait(&lane->has_work, &thread->mutex);
            continue;
        }
        STAILQ_REMOVE_HEAD(&lane->queue, link);

        uv_mutex_unlock(&thread->mutex);
        if (work->job.undoes_purge) history_purge_forget(thread->folder);
        tables_writer_run(thread->tables, &work->job, &work->report);
        uv_mutex_lock(&thread->mutex);

        STAILQ_INSERT_TAIL(&thread->done, work, link);
        net_wake(thread->net);
    }
    uv_mutex_unlock(&thread->mutex);
}

static void exclude_readers(void *readers, bool excluded)
{
    select_threads_exclude(readers, excluded);
}

static bool make_way(void *readers)
{
    return select_threads_make_way(readers);
}

static struct sql_thread *start(struct node *node)
{
    struct sql_thread *thread = memory_zero(1, sizeof *thread);
    thread->net = node->net;
    thread->folder = node->options->data;

    thread->readers = select_threads_new(&node->loop, node->net, node->options->data);
    thread->tables =
        tables_writer_new(&(struct tables_writer_options){.folder = node->options->data,
                                                          .context = thread->readers,
                                                          .exclude_readers = exclude_readers,
                                                          .make_way = make_way,
                                                          .stopping = &thread->stopping});
    thread->lookups = lookup_thread_new(thread->tables);

    STAILQ_INIT(&thread->done);
    int status = uv_mutex_init(&thread->mutex);
    for (struct lane *lane = thread->lanes; status == 0 && lane < thread->lanes + 2; lane++) {
        lane->thread = thread;
        STAILQ_INIT(&lane->queue);
        status = uv_cond_init(&lane->has_work);
        if (status == 0) lane->id = thread_start("the SQL tables", lane_main, lane);
    }
    assert(status == 0);
    return thread;
}

void sql_thread_submit(void *context, const struct sql_job *job)
{
    struct node *node = context;
    if (node->sql_thread == NULL) node->sql_thread = start(node);
    struct sql_thread *thread = node->sql_thread;
    struct lane *lane = &thread->lanes[job->file == SQL_QUEUE];
    struct work *work = memory_alloc(sizeof *work + job->bytes.size);
    *work = (struct work){.job = *job};
    if (job->bytes.size > 0)
        work->job.bytes.data = memcpy(work + 1, job->bytes.data, job->bytes.size);
    uv_mutex_lock(&thread->mutex);
    STAILQ_INSERT_TAIL(&lane->queue, work, link);
    uv_cond_signal(&lane->has_work);
    uv_mutex_unlock(&thread->mutex);
}

void sql_thread_look_up(void *node, const struct row_lookup *lookup, struct lookup_result *found)
{
    lookup_thread_ask(((struct node *)node)->sql_thread->lookups, lookup, found);
}

unsigned sql_thread_progress(void *node)
{
    struct sql_thread *thread = ((struct node *)node)->sql_thread;
    return thread != NULL ? atomic_load(&thread->lanes[0].disk_calls) : 0;
}

void sql_thread_select(void *node, const struct host_select *select)
{
    select_threads_submit(((struct node *)node)->sql_thread->readers, select);
}

void sql_thread_cancel_select(void *node, uint64_t token)
{
    select_threads_cancel(((struct node *)node)->sql_thread->readers, token);
}

void sql_thread_write_sizes(struct node *node, struct buffer *out)
{
    struct slice sizes = {0};
    if (node->sql_thread != NULL && host_ready(node->host))
        sizes = select_threads_sizes(node->sql_thread->readers);
    if (sizes.size > 0)
        mp_write_raw(out, sizes);
    else
        mp_write_array(out, 0);
}

static void free_first(struct work_list *list)
{
    struct work *work = STAILQ_FIRST(list);
    STAILQ_REMOVE_HEAD(list, link);
    buffer_deinit(&work->report.bytes);
    memory_free(work);
}

/* The host learns only of the failures of reads for backups, which may mean that the file is
 * damaged. */
void sql_thread_collect(struct node *node)
{
    struct sql_thread *thread = node->sql_thread;
    struct work_list done = STAILQ_HEAD_INITIALIZER(done);
    if (thread == NULL) return;
    select_threads_collect(thread->readers, node->host);
    uv_mutex_lock(&thread->mutex);
    STAILQ_CONCAT(&done, &thread->done);
    uv_mutex_unlock(&thread->mutex);
    for (const struct work *work; (work = STAILQ_FIRST(&done)) != NULL; free_first(&done)) {
        const bool of_backup = work->job.kind == SQL_READ_PACKED;
        if (of_backup) backups_read_tables(node, work->job.token, &work->report);
        if (!of_backup || work->report.error.code != ERROR_OK)
            host_sql_done(node->host, &work->job, &work->report);
    }
}

/* Unfinished jobs are dropped. That loses nothing, because the log still has their rows. */
void sql_thread_close(struct node *node)
{
    struct sql_thread *thread = node->sql_thread;
    if (thread == NULL) return;

    atomic_store(&thread->stopping, true);
    for (struct lane *lane = thread->lanes; lane < thread->lanes + 2; lane++) {
        uv_mutex_lock(&thread->mutex);
        uv_cond_signal(&lane->has_work);
        uv_mutex_unlock(&thread->mutex);
        uv_thread_join(&lane->id);
        uv_cond_destroy(&lane->has_work);
        while (!STAILQ_EMPTY(&lane->queue))
            free_first(&lane->queue);
    }

    select_threads_close(thread->readers);
    lookup_thread_free(thread->lookups);
    tables_writer_free(thread->tables);

    while (!STAILQ_EMPTY(&thread->done))
        free_first(&thread->done);
    uv_mutex_destroy(&thread->mutex);
    memory_free(thread);
    node->sql_thread = NULL;
}
