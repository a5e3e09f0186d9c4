/*
 * Keys that expire: expire(t, key, time) and expires(t, key).
 *
 * The system root (core/system_root.c) has each expiry under the path of its key: all keys from the
 * root on, as msgpack. So the expiries within a table are those whose paths begin with the table's
 * path. When a table moves or is copied, they are copied to fsm->expiries->carried, and then set
 * under the new path.
 *
 * A table that a command has taken out of the state may come back. Meanwhile its expiries are in
 * fsm->expiries->detached, under a path that begins with the table's address.
 */
#include "replicated/fsm/handles/expiry.h"

#include "base/memory.h"
#include "replicated/fsm/core/locks.h"
#include "replicated/fsm/core/system_root.h"
#include "replicated/fsm/handles/internal.h"
#include "replicated/state/readers.h"
#include "replicated/vm/sandbox/warnings.h"
#include "replicated/vm/tree.h"

#include <assert.h>

/* The path of a detached table begins with this byte, which msgpack never uses. */
#define DETACHED     0xc1
#define EXPIRY_BYTES 64 /* Each expiry that moves is charged as this many bytes, plus its path. */

/* How the elements of a list have moved: to `positions` if that is not null, or else by the
 * rotation. */
struct reordering {
    struct state_rotation range;
    const uint32_t *positions;
};

void expiries_free(struct fsm_expiries *expiries)
{
    buffer_deinit(&expiries->path);
    buffer_deinit(&expiries->carried);
    memory_free(expiries);
}

/* ---- paths ---- */

static void write_detached(const struct state_table *table, struct buffer *out)
{
    buffer_append_byte(out, DETACHED);
    buffer_append(out, &(uint64_t){(uintptr_t)table}, sizeof(uint64_t));
}

static void write_path(const struct state_table *table, struct buffer *out)
{
    struct state_key key;
    const struct state_table *parent = state_parent(table, &key);
    if (parent) {
        write_path(parent, out);
        tree_write_key(key, out);
    } else if (!state_table_alive(table)) {
        write_detached(table, out);
    }
}

/* Sets fsm->expiries->path to the path of a key, or of the table itself if the key is null, and
 * returns it. */
static struct slice find_path(struct fsm *fsm, const struct state_table *table,
                              const struct state_key *key)
{
    struct fsm_expiries *expiries = fsm->expiries;
    buffer_clear(&expiries->path);
    write_path(table, &expiries->path);
    if (key) tree_write_key(*key, &expiries->path);
    return buffer_slice(&expiries->path);
}

/* ---- expiries by path ---- */

static bool is_detached(struct slice path)
{
    return path.size > 0 && *path.data == DETACHED;
}

/* Returns the table that holds the expiry of this path, or null if that table does not exist
 * yet. */
static struct state_table *expiries_of(const struct fsm *fsm, struct slice path)
{
    return is_detached(path) ? fsm->expiries->detached : system_root_table(fsm, PART_EXPIRIES);
}

static void enqueue(struct fsm *fsm, struct slice path, struct state_value time,
                    struct state_value value)
{
    uint8_t head[9] = {'K'};
    if (time.type == STATE_NIL || is_detached(path)) return;
    put_big_endian(head + 1, (uint64_t)time.integer);
    buffer_clear(&fsm->scratch);
    buffer_append(&fsm->scratch, head, sizeof head);
    buffer_append_slice(&fsm->scratch, path);
    state_put(fsm->state, system_root_table(fsm, PART_QUEUE),
              state_key_string(buffer_slice(&fsm->scratch)), value);
}

/* Sets the expiry of a path. A nil time removes it. */
static void set(struct fsm *fsm, struct slice path, struct state_value time)
{
    const struct state_table *expiries = expiries_of(fsm, path);
    struct state_value old = expiries ? state_get(expiries, state_key_string(path)) : state_nil();
    if (time.type == STATE_NIL && old.type == STATE_NIL) return;
    system_root_prepare(fsm);
    if (is_detached(path) && !fsm->expiries->detached) fsm->expiries->detached = state_build(true);
    enqueue(fsm, path, old, state_nil());
    enqueue(fsm, path, time, state_boolean(true));
    state_put(fsm->state, expiries_of(fsm, path), state_key_string(path), time);
}

/* Adds the expiries below fsm->expiries->path to fsm->expiries->carried, each as its time and the
 * rest of its path. */
static void copy_below(struct fsm *fsm)
{
    const struct slice path = buffer_slice(&fsm->expiries->path);
    struct state_cursor cursor;
    struct state_key key;
    struct state_value time;
    if (!expiries_of(fsm, path)) return;
    state_scan(&cursor, expiries_of(fsm, path), &(struct state_range){.prefix = path});
    while (state_scan_next(&cursor, &key, &time)) {
        if (key.string.size == path.size) continue;
        mp_write_integer(&fsm->expiries->carried, time.integer);
        mp_write_string(&fsm->expiries->carried, slice_from(key.string, path.size));
    }
}

static struct state_key moved_key(const struct reordering *moved, struct state_key key)
{
    const int64_t first = moved->range.first, count = moved->range.count;
    if (key.is_string || key.integer <= first || key.integer > first + count) return key;
    if (moved->positions) return state_key_integer(moved->positions[key.integer - 1]);
    return state_key_integer(first + 1 +
                             (key.integer - first - 1 + count - moved->range.by) % count);
}

/* Sets or removes the carried expiries from byte `from` on, below fsm->expiries->path. `moved` may
 * be null. Returns the bytes to charge, and stops when they exceed `bytes_max`. */
static uint64_t write_carried(struct fsm *fsm, size_t from, bool removes,
                              const struct reordering *moved, uint64_t bytes_max)
{
    struct fsm_expiries *expiries = fsm->expiries;
    if (expiries->carried.size == from) return 0;

    struct mp_reader reader = mp_reader_of(buffer_from(&expiries->carried, from));
    const size_t size = expiries->path.size;
    struct slice rest;
    struct mp_item time;
    uint64_t written = 0;

    while (mp_read(&reader, &time) && mp_read_string(&reader, &rest)) {
        struct mp_reader keys = mp_reader_of(rest);
        struct state_key first = tree_read_key(&keys);
        tree_write_key(moved ? moved_key(moved, first) : first, &expiries->path);
        buffer_append_slice(&expiries->path, mp_rest(&keys));
        set(fsm, buffer_slice(&expiries->path),
            removes ? state_nil() : state_integer(time.integer));

        written += EXPIRY_BYTES + expiries->path.size;
        expiries->path.size = size;
        if (written > bytes_max) break;
    }
    return written;
}

/* Removes the expiries below fsm->expiries->path, and adds them to fsm->expiries->carried. Returns
 * where they begin there. */
static size_t take_below(struct fsm *fsm)
{
    size_t from = fsm->expiries->carried.size;
    copy_below(fsm);
    write_carried(fsm, from, true, NULL, UINT64_MAX);
    return from;
}

/* ---- when the state changes ---- */

static bool expiry_exists(const struct fsm *fsm)
{
    return state_system_root(fsm->state) &&
           (fsm->expiries->detached || state_count(system_root_table(fsm, PART_EXPIRIES)) > 0);
}

/* Moves the expiries below fsm->expiries->path, which is the path of `table`, to the path that the
 * table has outside the tree. */
static void detach_below(struct fsm *fsm, const struct state_table *table)
{
    size_t from = take_below(fsm);
    if (fsm->mode != FSM_IDLE) {
        buffer_clear(&fsm->expiries->path);
        write_detached(table, &fsm->expiries->path);
        write_carried(fsm, from, false, NULL, UINT64_MAX);
    }
    fsm->expiries->carried.size = from;
}

void expiry_detach(struct fsm *fsm, const struct state_table *table, struct state_key key)
{
    if (!expiry_exists(fsm)) return;
    struct state_value gone = state_get(table, key);
    if (gone.type == STATE_NIL) return;
    set(fsm, find_path(fsm, table, &key), state_nil());
    if (gone.type == STATE_TABLE) detach_below(fsm, gone.table);
}

void expiry_detach_root(struct fsm *fsm)
{
    buffer_clear(&fsm->expiries->path);
    if (expiry_exists(fsm)) detach_below(fsm, state_root(fsm->state));
}

void expiry_copy_from(struct fsm *fsm, const struct state_table *table)
{
    buffer_clear(&fsm->expiries->carried);
    if (!expiry_exists(fsm)) return;
    find_path(fsm, table, NULL);
    copy_below(fsm);
}

static void write_carried_charged(lua_State *L, const struct reordering *moved)
{
    struct fsm *fsm = fsm_of(L);
    /* Writing stops early only if the charge below is certain to end the command. */
    const uint64_t bytes_max = (fsm->budget.steps_max + 1) * BYTES_PER_STEP;
    uint64_t before = state_written(fsm->state),
             written = write_carried(fsm, 0, false, moved, bytes_max);
    buffer_clear(&fsm->expiries->carried);
    budget_charge_bytes(L, written);
    fsm_charge_written(L, before);
}

void expiry_copy_to(lua_State *L, const struct state_table *table)
{
    if (fsm_of(L)->expiries->carried.size == 0) return;
    find_path(fsm_of(L), table, NULL);
    write_carried_charged(L, NULL);
}

bool expiry_is_within(struct fsm *fsm, const struct state_table *table)
{
    if (!expiry_exists(fsm)) return false;
    const struct slice path = find_path(fsm, table, NULL);
    struct state_key own = state_key_string(path), key;
    struct state_value time;
    const struct state_table *expiries = expiries_of(fsm, path);
    return expiries && tree_next(expiries, (struct state_range){.prefix = path}, &own, &key, &time);
}

static void move_with_elements(lua_State *L, const struct state_table *table,
                               struct reordering moved)
{
    struct fsm *fsm = fsm_of(L);
    find_path(fsm, table, NULL);
    buffer_clear(&fsm->expiries->carried);
    take_below(fsm);
    write_carried_charged(L, &moved);
}

void expiry_permute(lua_State *L, const struct state_table *table, const uint32_t *from,
                    uint32_t count)
{
    if (!expiry_is_within(fsm_of(L), table)) return;
    uint32_t *positions = lua_newuserdatauv(L, count * sizeof *positions, 0);
    for (uint32_t i = 0; i < count; i++)
        positions[from[i]] = i + 1;
    move_with_elements(L, table, (struct reordering){{.count = count}, positions});
    lua_pop(L, 1);
}

void expiry_rotate(lua_State *L, const struct state_table *table, struct state_rotation rotation)
{
    if (expiry_is_within(fsm_of(L), table))
        move_with_elements(L, table, (struct reordering){.range = rotation});
}

/* The expiries follow the timers in the queue (features/timers.c). */
uint64_t expiry_first(const struct fsm *fsm, struct slice *path)
{
    const struct state_table *queue = system_root_table(fsm, PART_QUEUE);
    const uint64_t timers = state_count(system_root_table(fsm, PART_TIMERS));
    if (state_count(queue) == timers) return MACHINE_NEVER;
    const struct slice key = state_key_at(queue, timers).string;
    *path = slice_from(key, 9);
    return system_root_replicated_ms(fsm, get_big_endian(key.data + 1));
}

/* Deleting a key removes its expiry, so the key still exists. */
bool expiry_fire(struct fsm *fsm, struct slice path)
{
    struct mp_reader keys = mp_reader_of(path);
    struct state_table *table = state_root(fsm->state);
    struct state_key key = tree_read_key(&keys);
    for (; !mp_at_end(&keys); key = tree_read_key(&keys))
        table = state_get_table(table, key);
    assert(state_get(table, key).type != STATE_NIL);
    uint64_t keys_max = fsm->budget.work_max / FSM_KEY_STEPS;
    if (fsm_in_foreground(fsm) && state_count_below(table, key, keys_max) > keys_max) return false;
    expiry_detach(fsm, table, key);
    state_put(fsm->state, table, key, state_nil());
    return true;
}

/* ---- for scripts ---- */

static struct state_key check_key(lua_State *L)
{
    struct state_key key;
    luaL_argexpected(L, tree_to_key(L, 2, &key), 2, "a string or an integer");
    return key;
}

int fsm_expire(lua_State *L)
{
    if (warnings_are_wanted()) warnings_check_surplus(L, "expire", 3, false);
    struct fsm *fsm = fsm_of(L);
    bool is_plain = lua_istable(L, 1) && !sandbox_is_handle(L, 1);
    luaL_argcheck(L, !is_plain, 1, "store this table, or a copy(t), in the state first");
    struct state_table *table = fsm_check_writable(L, 1);
    struct state_key key = check_key(L);
    if (fsm->obeys_locks) locks_check_whole(L, table, &key);

    luaL_argexpected(L, !lua_isnone(L, 3), 3, "a time in milliseconds since 1970, or nil,");
    struct state_value time =
        lua_isnil(L, 3) ? state_nil() : state_integer((int64_t)fsm_check_time_ms(L, 3, "expire"));

    bool there = state_get(table, key).type != STATE_NIL;
    uint64_t before = state_written(fsm->state);
    if (there && time.type != STATE_NIL && (uint64_t)time.integer <= fsm->entry.time_ms) {
        fsm_delete(L, table, key);
    } else if (there) {
        if (time.type != STATE_NIL)
            time.integer = (int64_t)system_root_stored_ms(fsm, (uint64_t)time.integer);
        state_readers_touch(fsm->state, table, key);
        set(fsm, find_path(fsm, table, &key), time);
        budget_charge_bytes(L, fsm->expiries->path.size);
        fsm_charge_written(L, before);
    }

    lua_pushboolean(L, there);
    return 1;
}

int fsm_expires(lua_State *L)
{
    if (warnings_are_wanted()) warnings_check_surplus(L, "expires", 2, false);
    struct fsm *fsm = fsm_of(L);
    const struct state_table *table = fsm_table_of(L, 1);
    struct state_key key = check_key(L);
    if (fsm->obeys_locks) locks_check_whole(L, table, &key);
    if (state_reading) state_read_key(table, key);
    struct slice path = find_path(fsm, table, &key);
    budget_charge_bytes(L, path.size);
    const struct state_table *expiries = expiries_of(fsm, path);
    struct state_value time = expiries ? state_get(expiries, state_key_string(path)) : state_nil();
    if (time.type != STATE_NIL)
        time.integer = (int64_t)system_root_replicated_ms(fsm, (uint64_t)time.integer);
    tree_push_plain(L, time);
    return 1;
}
