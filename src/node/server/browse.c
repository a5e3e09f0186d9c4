/* Lists one page of one table of this node's state. The work does not depend on the size of the
 * table. */
#include "base/msgpack/mp.h"
#include "node/server/internal.h"
#include "node/server/operations.h"
#include "replicated/state/state.h"

#define LIMIT        50
#define LIMIT_MAX    500
#define STRING_BYTES 4096   /* longer values are cut, unless `whole` is set */
#define TABLE_BYTES  256    /* larger tables are only counted */
#define PAGE_BYTES   262144 /* a page ends early after this much work */

struct page {
    const struct state_table *table;
    struct state_range range;
    struct state_key from, to, after;
    uint64_t limit;
    bool has_after, whole;
};

static bool read_key(struct mp_reader *reader, struct state_key *key)
{
    struct mp_item item;
    if (!mp_read(reader, &item) || (item.type != MP_STRING && item.type != MP_INTEGER))
        return false;
    *key = item.type == MP_STRING ? state_key_string(item.string) : state_key_integer(item.integer);
    return true;
}

static bool read_option(struct mp_reader *reader, struct page *page)
{
    struct slice name;
    uint32_t depth;
    if (!mp_read_string(reader, &name)) return false;

    if (slice_is(name, "prefix")) return mp_read_string(reader, &page->range.prefix);
    if (slice_is(name, "limit"))
        return mp_read_u64(reader, &page->limit) && page->limit > 0 && page->limit <= LIMIT_MAX;
    if (slice_is(name, "whole")) return mp_read_boolean(reader, &page->whole);
    if (slice_is(name, "reverse")) return mp_read_boolean(reader, &page->range.reverse);
    if (slice_is(name, "from"))
        return page->range.from = &page->from, read_key(reader, &page->from);
    if (slice_is(name, "to")) return page->range.to = &page->to, read_key(reader, &page->to);
    if (slice_is(name, "after")) return page->has_after = read_key(reader, &page->after);

    if (!slice_is(name, "path") || !mp_read_array(reader, &depth)) return false;
    for (struct state_key key; depth > 0; depth--) {
        if (!read_key(reader, &key)) return false;
        if (page->table != NULL) page->table = state_get_table(page->table, key);
    }
    return true;
}

/* Writes one key and its value. Returns the work that this took, in bytes. */
static size_t write_item(struct state_key key, struct state_value value, bool whole,
                         struct buffer *out)
{
    size_t work = 0, before = out->size;
    struct mp_map map = mp_map_begin(out);
    if (value.type == STATE_STRING && value.string.size > STRING_BYTES && !whole) {
        mp_put_u64(&map, "bytes", value.string.size);
        value.string.size = utf8_prefix_size(value.string, STRING_BYTES);
    }

    if (value.type == STATE_TABLE) mp_put_u64(&map, "count", state_count(value.table));
    state_encode_value(key.is_string ? state_string(key.string) : state_integer(key.integer),
                       mp_put(&map, "key"));
    if (value.type == STATE_TABLE) mp_put_u64(&map, "size", state_size_deep(value.table));

    if (value.type != STATE_TABLE) {
        state_encode_value(value, mp_put(&map, "value"));
    } else if (state_weight(value.table) <= STRING_BYTES) {
        struct buffer small = {0};
        if (state_encode_within(value.table, &small, TABLE_BYTES))
            mp_write_raw(mp_put(&map, "value"), buffer_slice(&small));
        work = small.size;
        buffer_deinit(&small);
    }
    return work + out->size - before;
}

static void write_page(struct page *page, raft_index index, struct buffer *out)
{
    struct buffer items = {0};
    struct state_cursor cursor;
    struct state_key key;
    struct state_value value;
    uint32_t count = 0;
    size_t work = 0;
    bool more;

    if (page->has_after)
        *(page->range.reverse ? &page->range.to : &page->range.from) = &page->after;
    state_scan(&cursor, page->table, &page->range);
    while ((more = state_scan_next(&cursor, &key, &value)) && count < page->limit &&
           work < PAGE_BYTES) {
        if (page->has_after && state_key_compare(key, page->after) == 0) continue;
        work += write_item(key, value, page->whole, &items);
        count++;
    }

    struct mp_map map = mp_map_begin(out);
    mp_put_boolean(&map, "array", !state_is_object(page->table));
    mp_put_u64(&map, "border", (uint64_t)state_length(page->table));
    mp_put_u64(&map, "count", state_count(page->table));
    mp_put_u64(&map, "index", index);
    mp_write_array(mp_put(&map, "items"), count);
    buffer_append_slice(out, buffer_slice(&items));
    mp_put_boolean(&map, "more", more);
    buffer_deinit(&items);
}

enum error_code browse_state(struct server *server, struct slice asked, struct buffer *out,
                             struct error *error)
{
    if (host_machine_busy(server->host))
        return error_set(error, ERROR_UNAVAILABLE,
                         "this node is running a long command, query or migration: try again");
    if (server->awaits_app) return error_set(error, ERROR_UNAVAILABLE, HOST_AWAITS_APP);
    const struct state *state = fsm_state(server->fsm);
    if (!server->app.loaded || host_load(server->host).restoring ||
        host_consistency(server->host) != HOST_CONSISTENT)
        return error_set(error, ERROR_UNAVAILABLE,
                         "this node is loading or repairing its state: try again");

    struct page page = {.table = state_root(state), .limit = LIMIT};
    struct mp_reader reader = mp_reader_of(asked);
    uint32_t count = 0;
    bool valid = asked.size == 0 || mp_read_map(&reader, &count);
    for (; valid && count > 0; count--)
        valid = read_option(&reader, &page);

    if (valid && page.table != NULL) write_page(&page, host_applied(server->host).index, out);
    /* Reading has unpacked records, so they are packed again. That does not change the content. */
    state_pack((struct state *)state);

    if (!valid)
        return error_set(error, ERROR_BAD_REQUEST,
                         "the body may have path (a list of keys), from, to and after (keys), "
                         "prefix (a string), "
                         "reverse and whole (booleans) and limit (1 to %d)",
                         LIMIT_MAX);
    return page.table != NULL
               ? ERROR_OK
               : error_set(error, ERROR_NOT_FOUND, "the state has no table at this path");
}
