/*
 * native.threads: the node's two threads around a store (node/process/disk/log_thread.h,
 * node/process/disk/snapshot_thread.h), for the specs.
 *
 *   threads.open{folder=, id=, incarnation=, lossy=seed, segment_bytes=}  -> threads; without lossy
 *   the real disk
 *   t:append(count, size [, term])  hands over one write of so many entries -> its sequence, the
 *                                   last index, its chain
 *   t:vote(term) -> its sequence; t:read(first, last)  reported as {what="read", count=, chain= of
 *                                                      the last}
 *   t:flush()  ends an event loop iteration; so do t:collect and t:append
 *   t:snapshot{kind=, token=, meta=, offset=, max_bytes=, bytes=, up_to=}
 *   t:measure([purge])  as for the purge at that index, or else as when space is short; needs the
 *                       option history=true; reported as {what="measured", free= bytes, purged=}
 *   t:hold(index)  keeps the entries after that index, as for an archiver
 *   t:collect([seconds])  waits for something at most that long -> list of what was reported, in
 *                         order:
 *     {what="persisted", sequence=, code=}, {what="snapshot", kind=, token=, code=, text=, offset=,
 *     bytes=}, {what="failed", code=, text=}
 *   t:counters(), t:durable() (snapshot's index and meta, base's, last index; at open)
 *   t:continue(index, chain)  what the next append continues: an installed snapshot
 *   t:fail(kind, nth), t:calls()  of the lossy disk, which one thread uses at a time: with one job
 *                                 under way, and no
 *     COMPACT
 *   t:stop()  both threads, in order; t:restart()  stops, opens again; t:close()
 *   threads.memory_allowed(root)  how much this process may use (node/process/memory_limit.h), and
 *                                 how much is free, with /proc and /sys below root
 *
 * What fails returns nil, the error's code and its text.
 */
#include "base/memory.h"
#include "tools/bindings/common/fields.h"
#include "native/tables/snapshot.h"
#include "node/process/memory_limit.h"
#include "node/process/disk/snapshot_thread.h"
#include "raft/types/entry.h"
#include "tools/sim/disk/vfs_lossy.h"

#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#define TYPE "native.threads"

static const char *const kinds[] = {"begin",   "write",   "finish",  "abort", "read",
                                    "receive", "install", "compact", NULL};
static const char *const faults[] = {"crash", "full", "error", "read_error", NULL};

/* Entries of a write: the log thread reads them until the write is reported. */
struct held {
    struct held *next;
    struct raft_entry *entries;
    uint8_t *payload;
};

struct threads {
    struct store_options options;
    char *folder, *id;
    char vfs_name[48];
    struct vfs_lossy *vfs;
    struct store *store;
    struct log_thread *disk;
    struct snapshot_thread *files;
    bool stopped, history;
    struct held *held;
    uint64_t sequence;
    raft_index last;
    uint64_t chain;
    lua_State *L; /* while it collects: the list is on top */

    pthread_mutex_t mutex;
    pthread_cond_t woken;
    bool awake;
};

static struct threads *check(lua_State *L)
{
    struct threads *t = luaL_checkudata(L, 1, TYPE);
    luaL_argcheck(L, t->store != NULL, 1, "closed");
    return t;
}

static void wake(void *context)
{
    struct threads *t = context;
    pthread_mutex_lock(&t->mutex);
    t->awake = true;
    pthread_cond_signal(&t->woken);
    pthread_mutex_unlock(&t->mutex);
}

/* ---- reports ---- */

static void begin_report(struct threads *t, const char *what, enum error_code code,
                         const struct error *error)
{
    lua_createtable(t->L, 0, 6);
    set_text(t->L, "what", what);
    set_text(t->L, "code", error_name(code));
    if (code != ERROR_OK) set_text(t->L, "text", error->text);
}

static void end_report(struct threads *t)
{
    lua_seti(t->L, -2, luaL_len(t->L, -2) + 1);
}

static void persisted(void *context, uint64_t sequence, enum error_code code,
                      const struct error *error)
{
    struct threads *t = context;
    begin_report(t, "persisted", code, error);
    set_u64(t->L, "sequence", sequence);
    end_report(t);
}

static void bootstrapped(void *context, enum error_code code, const struct error *error)
{
    (void)context, (void)code, (void)error;
}

static void log_read(void *context, uint64_t token, const struct raft_entry *entries, size_t count,
                     enum error_code code, const struct error *error)
{
    struct threads *t = context;
    (void)token;
    begin_report(t, "read", code, error);
    set_u64(t->L, "count", count);
    if (count > 0) set_u64(t->L, "chain", entries[count - 1].chain);
    end_report(t);
}

static void failed(void *context, const struct error *error)
{
    begin_report(context, "failed", error->code, error);
    end_report(context);
}

static void done(void *context, const struct host_snapshot_report *report)
{
    struct threads *t = context;
    begin_report(t, "snapshot", report->code, report->error);
    set_text(t->L, "kind", kinds[report->kind]);
    set_u64(t->L, "token", report->token);
    set_u64(t->L, "offset", report->offset);
    set_slice(t->L, "bytes", report->bytes.bytes);
    end_report(t);
    blob_unref(report->bytes.blob);
}

static int collect(lua_State *L)
{
    struct threads *t = check(L);
    double seconds = luaL_optnumber(L, 2, 0);
    struct timespec until;
    clock_gettime(CLOCK_REALTIME, &until);
    int64_t ns = until.tv_nsec + (int64_t)(seconds * 1e9);
    until.tv_sec += ns / 1000000000;
    until.tv_nsec = ns % 1000000000;
    pthread_mutex_lock(&t->mutex);
    while (!t->awake && seconds > 0) {
        if (pthread_cond_timedwait(&t->woken, &t->mutex, &until) != 0) break;
    }
    t->awake = false;
    pthread_mutex_unlock(&t->mutex);
    lua_newtable(L);
    t->L = L;
    snapshot_thread_gather(t->files);
    log_thread_collect(t->disk);
    snapshot_thread_report(t->files);
    log_thread_flush(t->disk);
    return 1;
}

static int flush(lua_State *L)
{
    log_thread_flush(check(L)->disk);
    return 0;
}

/* ---- work ---- */

static int vote(lua_State *L)
{
    struct threads *t = check(L);
    struct raft_persist write = {.sequence = ++t->sequence, .has_hard_state = true};
    write.hard_state.term = (raft_term)luaL_checkinteger(L, 2);
    log_thread_persist(t->disk, &write);
    lua_pushinteger(L, (lua_Integer)t->sequence);
    return 1;
}

static int read_log(lua_State *L)
{
    log_thread_read(check(L)->disk, 0, (raft_index)luaL_checkinteger(L, 2),
                    (raft_index)luaL_checkinteger(L, 3), SIZE_MAX);
    return 0;
}

/* Each payload is `size` times a letter that goes by the index. */
static int append(lua_State *L)
{
    struct threads *t = check(L);
    size_t count = (size_t)luaL_checkinteger(L, 2), size = (size_t)luaL_checkinteger(L, 3);
    struct held *held = memory_zero(1, sizeof *held);
    held->entries = memory_zero(count, sizeof *held->entries);
    held->payload = memory_alloc(count * size);
    for (size_t i = 0; i < count; i++) {
        struct raft_entry *entry = &held->entries[i];
        uint8_t *payload = held->payload + i * size;
        *entry = (struct raft_entry){.type = RAFT_COMMAND, .index = ++t->last};
        entry->term = (raft_term)luaL_optinteger(L, 4, 1);
        memset(payload, 'a' + (int)(t->last % 26), size);
        entry->payload.bytes = slice_of(payload, size);
        t->chain = entry->chain = raft_entry_chain(entry, t->chain);
    }
    held->next = t->held;
    t->held = held;
    struct raft_persist write = {
        .sequence = ++t->sequence, .entries = held->entries, .entry_count = count};
    log_thread_persist(t->disk, &write);
    log_thread_flush(t->disk);
    lua_pushinteger(L, (lua_Integer)t->sequence);
    lua_pushinteger(L, (lua_Integer)t->last);
    lua_pushinteger(L, (lua_Integer)t->chain);
    return 3;
}

static int snapshot(lua_State *L)
{
    struct threads *t = check(L);
    luaL_checktype(L, 2, LUA_TTABLE);
    struct host_snapshot_job job = {.token = field_u64(L, 2, "token")};
    lua_getfield(L, 2, "kind");
    job.kind = (enum host_snapshot_kind)luaL_checkoption(L, -1, NULL, kinds);
    if (lua_getfield(L, 2, "meta") != LUA_TNIL) job.meta = check_meta(L, lua_gettop(L));
    job.offset = field_u64(L, 2, "offset");
    job.max_bytes = (size_t)field_u64(L, 2, "max_bytes");
    job.up_to = field_u64(L, 2, "up_to");
    struct slice bytes = field_slice(L, 2, "bytes");
    if (bytes.size > 0) job.bytes.blob = blob_new(bytes.data, bytes.size);
    if (bytes.size > 0) job.bytes.bytes = slice_of(job.bytes.blob->data, bytes.size);
    snapshot_thread_submit(t->files, &job);
    blob_unref(job.bytes.blob);
    return 0;
}

static void measured(void *context, uint64_t free_bytes, raft_index purged)
{
    struct threads *t = context;
    begin_report(t, "measured", ERROR_OK, &(struct error){0});
    set_u64(t->L, "free", free_bytes);
    set_u64(t->L, "purged", purged);
    end_report(t);
}

static int measure(lua_State *L)
{
    const struct host_release release = {.spare = lua_isnone(L, 2),
                                         .purge = (raft_index)luaL_optinteger(L, 2, 0)};
    snapshot_thread_measure(check(L)->files, &release, measured);
    return 0;
}

static int hold(lua_State *L)
{
    snapshot_thread_hold(check(L)->files, (raft_index)luaL_checkinteger(L, 2), 3600000);
    return 0;
}

static int counters(lua_State *L)
{
    struct threads *t = check(L);
    struct snapshot_thread_counters files = snapshot_thread_counters(t->files);
    struct log_thread_counters disk = log_thread_counters(t->disk);
    lua_createtable(L, 0, 8);
    set_u64(L, "taken", files.taken);
    set_u64(L, "installed", files.installed);
    set_u64(L, "rejections", files.rejections);
    set_u64(L, "written_bytes", files.written_bytes);
    set_u64(L, "read_bytes", files.read_bytes);
    set_u64(L, "waiting", files.waiting);
    set_u64(L, "trimmed", disk.store.trimmed);
    set_u64(L, "entries", disk.store.entries);
    set_u64(L, "inserted", disk.store.inserted);
    set_u64(L, "entries_max", disk.entries_max);
    set_u64(L, "blobs", blob_count());
    return 1;
}

static int fail(lua_State *L)
{
    struct threads *t = check(L);
    luaL_argcheck(L, t->vfs != NULL, 1, "not a lossy disk");
    vfs_lossy_fail(t->vfs, (enum vfs_lossy_fault)luaL_checkoption(L, 2, NULL, faults),
                   (uint64_t)luaL_checkinteger(L, 3));
    return 0;
}

static int calls(lua_State *L)
{
    struct threads *t = check(L);
    luaL_argcheck(L, t->vfs != NULL, 1, "not a lossy disk");
    lua_pushinteger(L, (lua_Integer)vfs_lossy_counts(t->vfs).calls);
    return 1;
}

static int continue_behind(lua_State *L)
{
    struct threads *t = check(L);
    t->last = (raft_index)luaL_checkinteger(L, 2);
    t->chain = (uint64_t)luaL_checkinteger(L, 3);
    return 0;
}

static int durable(lua_State *L)
{
    const struct raft_durable *found = store_durable(check(L)->store);
    lua_createtable(L, 0, 3);
    push_meta(L, &found->snapshot);
    lua_setfield(L, -2, "snapshot");
    set_u64(L, "base", found->base.index);
    set_u64(L, "last_index", found->last_index);
    return 1;
}

/* ---- opening and closing ---- */

static int start(lua_State *L, struct threads *t)
{
    const struct log_thread_events log_thread_events = {t, persisted, bootstrapped, log_read,
                                                        failed};
    const struct snapshot_thread_events snapshot_thread_events = {t, done, failed};
    struct error error;
    if (store_open(&t->options, &t->store, &error)) return push_failure(L, &error);
    t->sequence = 0;
    t->last = store_durable(t->store)->last_index;
    t->chain = store_durable(t->store)->last_chain;
    t->stopped = false;
    t->disk = log_thread_start(t->store, &log_thread_events, wake, t);
    t->files = snapshot_thread_start(t->store, t->disk, t->history ? t->folder : NULL,
                                     &snapshot_thread_events, wake, t);
    lua_pushvalue(L, 1);
    return 1;
}

static void stop(struct threads *t)
{
    if (t->stopped || t->store == NULL) return;
    snapshot_thread_stop(t->files);
    log_thread_stop(t->disk);
    t->stopped = true;
}

static void shut(struct threads *t)
{
    if (t->store == NULL) return;
    stop(t);
    snapshot_thread_free(t->files);
    log_thread_free(t->disk);
    store_close(t->store);
    t->store = NULL;
    while (t->held != NULL) {
        struct held *held = t->held;
        t->held = held->next;
        memory_free(held->entries);
        memory_free(held->payload);
        memory_free(held);
    }
}

static int threads_stop(lua_State *L)
{
    stop(check(L));
    return 0;
}

static int threads_restart(lua_State *L)
{
    struct threads *t = check(L);
    shut(t);
    if (t->vfs != NULL) vfs_lossy_kill(t->vfs);
    lua_settop(L, 1);
    return start(L, t);
}

static int threads_close(lua_State *L)
{
    struct threads *t = luaL_checkudata(L, 1, TYPE);
    shut(t);
    vfs_lossy_free(t->vfs);
    memory_free(t->folder);
    memory_free(t->id);
    t->vfs = NULL;
    t->folder = t->id = NULL;
    return 0;
}

static int threads_open(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    struct threads *t = lua_newuserdatauv(L, sizeof *t, 0);
    memset(t, 0, sizeof *t);
    pthread_mutex_init(&t->mutex, NULL);
    pthread_cond_init(&t->woken, NULL);
    luaL_setmetatable(L, TYPE);
    t->folder = memory_copy_text(field_text(L, 1, "folder"));
    t->id = memory_copy_text(field_text(L, 1, "id"));
    t->options = (struct store_options){
        .folder = t->folder, .id = t->id, .incarnation = field_u64(L, 1, "incarnation")};
    t->options.segment_bytes = (uint32_t)field_u64(L, 1, "segment_bytes");
    t->history = field_boolean(L, 1, "history");
    uint64_t lossy = field_u64(L, 1, "lossy");
    if (lossy != 0) {
        snprintf(t->vfs_name, sizeof t->vfs_name, "threads-%p", (void *)t);
        t->vfs = vfs_lossy_new(t->vfs_name, lossy);
        t->options.vfs = t->vfs_name;
    }
    lua_replace(L, 1);
    lua_settop(L, 1);
    return start(L, t);
}

static const luaL_Reg methods[] = {
    {"append", append},
    {"snapshot", snapshot},
    {"measure", measure},
    {"hold", hold},
    {"collect", collect},
    {"counters", counters},
    {"durable", durable},
    {"fail", fail},
    {"calls", calls},
    {"continue", continue_behind},
    {"stop", threads_stop},
    {"restart", threads_restart},
    {"close", threads_close},
    {"__gc", threads_close},
    {"vote", vote},
    {"read", read_log},
    {"flush", flush},
    {"__close", threads_close},
    {NULL, NULL},
};

static int memory_allowed(lua_State *L)
{
    lua_pushinteger(L, (lua_Integer)memory_limit_bytes(luaL_checkstring(L, 1)));
    lua_pushinteger(L, (lua_Integer)memory_free_bytes(lua_tostring(L, 1)));
    return 2;
}

int luaopen_native_threads(lua_State *L);
__attribute__((visibility("default"))) int luaopen_native_threads(lua_State *L)
{
    define_type(L, TYPE, methods);
    lua_createtable(L, 0, 2);
    lua_pushcfunction(L, threads_open);
    lua_setfield(L, -2, "open");
    lua_pushcfunction(L, memory_allowed);
    lua_setfield(L, -2, "memory_allowed");
    return 1;
}
