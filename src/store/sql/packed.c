/*
 * See packed.h. SQLite itself deletes the records, in an overlay that keeps its writes in memory.
 * These are few, because it only adds the records' pages to the freelist. That list consists of
 * trunk pages, which name the other free pages (section 1.5 of SQLite's file format).
 */
#include "store/sql/packed.h"

#include "base/memory.h"
#include "store/inspect/vfs_overlay.h"
#include "store/sql/internal.h"

#include <assert.h>
#include <stdlib.h>

#define FIRST_TRUNK_AT 32 /* in the file's header */
#define USABLE_BYTES   (SQL_PAGE_BYTES - SQL_TRAILER_BYTES)

/* Consecutive pages that are not omitted. */
struct run {
    uint64_t offset, file_offset; /* where they begin after the head, and in the file */
};

struct sql_packed {
    struct store_file_overlay overlay;
    struct sql_vfs checked;
    sqlite3 *db;
    sqlite3_file *file; /* of `db` */
    struct buffer head; /* the bytes before the pages */
    struct run *runs;   /* the last one marks the end */
    size_t run_count, run_capacity;
};

/* With secure_delete = FAST, SQLite erases the root pages, and does not write the freed pages. */
static int delete_records(struct sql_packed *packed)
{
    int result = sqlite3_open_v2("/" SQL_FILE, &packed->db,
                                 SQLITE_OPEN_READWRITE | SQLITE_OPEN_NOMUTEX, packed->checked.name);
    if (result == SQLITE_OK)
        result =
            sqlite3_exec(packed->db, "PRAGMA locking_mode = EXCLUSIVE; PRAGMA secure_delete = FAST",
                         NULL, NULL, NULL);
    if (result == SQLITE_OK) result = sql_delete_records(packed->db);
    if (result == SQLITE_OK) result = sqlite3_wal_checkpoint(packed->db, NULL);
    if (result != SQLITE_OK) return result;
    return sqlite3_file_control(packed->db, NULL, SQLITE_FCNTL_FILE_POINTER, &packed->file);
}

/* Sets the bits of the pages that the trunk page *trunk names, and advances to the next trunk. A
 * page of a record that has become a trunk still has rows after its list, which are erased. */
static int visit_trunk(sqlite3_file *file, uint32_t *trunk, uint32_t pages, uint8_t *is_free)
{
    static const uint8_t zeros[USABLE_BYTES];
    uint8_t page[SQL_PAGE_BYTES];
    const int64_t offset = (int64_t)(*trunk - 1) * SQL_PAGE_BYTES;
    const int result = file->pMethods->xRead(file, page, sizeof page, offset);
    if (result != SQLITE_OK) return result;
    const size_t end = 8 + 4 * (size_t)get_u32_big(page + 4);
    if (end > USABLE_BYTES) return SQLITE_CORRUPT;
    for (size_t at = 8; at < end; at += 4) {
        const uint32_t bit = get_u32_big(page + at) - 1;
        if (bit >= pages) return SQLITE_CORRUPT;
        is_free[bit / 8] |= (uint8_t)(1u << bit % 8);
    }
    *trunk = get_u32_big(page);
    if (memcmp(page + end, zeros, USABLE_BYTES - end) == 0) return SQLITE_OK;
    memset(page + end, 0, USABLE_BYTES - end);
    return file->pMethods->xWrite(file, page, sizeof page, offset);
}

static int find_free_pages(sqlite3_file *file, uint32_t pages, uint8_t *is_free)
{
    uint8_t first[4] = {0};
    int result = file->pMethods->xRead(file, first, sizeof first, FIRST_TRUNK_AT);
    for (uint32_t trunk = get_u32_big(first), left = pages; result == SQLITE_OK && trunk != 0;
         left--)
        result = left > 0 ? visit_trunk(file, &trunk, pages, is_free) : SQLITE_CORRUPT;
    return result;
}

/* Advances *page past the pages whose bit has this value, and returns their number. */
static uint32_t skip_pages(const uint8_t *bits, uint32_t pages, uint32_t *page, bool value)
{
    const uint32_t first = *page;
    while (*page < pages && (bits[*page / 8] >> *page % 8 & 1) == value)
        ++*page;
    return *page - first;
}

static void add_run(struct sql_packed *packed, uint64_t stored, uint64_t page)
{
    packed->runs =
        memory_grow(packed->runs, packed->run_count, &packed->run_capacity, sizeof *packed->runs);
    packed->runs[packed->run_count++] =
        (struct run){stored * SQL_PAGE_BYTES, page * SQL_PAGE_BYTES};
}

static void list_runs(struct sql_packed *packed, uint32_t pages, const uint8_t *is_free)
{
    uint8_t item[8] = {0};
    buffer_append(&packed->head, item, 4);
    add_run(packed, 0, 0);
    for (uint32_t page = 0, stored = 0; page < pages;) {
        const uint32_t count = skip_pages(is_free, pages, &page, false);
        put_u32(item, count);
        put_u32(item + 4, skip_pages(is_free, pages, &page, true));
        buffer_append(&packed->head, item, sizeof item);
        stored += count;
        add_run(packed, stored, page);
    }
    put_u32(packed->head.data, (uint32_t)packed->run_count - 1);
}

int sql_packed_open(sqlite3_file *file, struct sql_packed **out)
{
    struct sql_packed *packed = memory_zero(1, sizeof *packed);
    sqlite3_int64 size = 0;
    store_file_overlay_init(&packed->overlay, file);
    sql_vfs_init(&packed->checked, &packed->overlay.base, SQL_PAGE_BYTES);
    int result = delete_records(packed);
    if (result == SQLITE_OK) result = packed->file->pMethods->xFileSize(packed->file, &size);
    const uint32_t pages = (uint32_t)(size / SQL_PAGE_BYTES);
    uint8_t *is_free = memory_zero(pages / 8 + 1, 1);
    if (result == SQLITE_OK) result = find_free_pages(packed->file, pages, is_free);
    if (result == SQLITE_OK) list_runs(packed, pages, is_free);
    memory_free(is_free);
    *out = result == SQLITE_OK ? packed : NULL;
    if (result != SQLITE_OK) sql_packed_close(packed);
    return result;
}

void sql_packed_close(struct sql_packed *packed)
{
    if (packed == NULL) return;
    sqlite3_close(packed->db);
    sqlite3_vfs_unregister(&packed->checked.base);
    buffer_deinit(&packed->head);
    memory_free(packed->runs);
    memory_free(packed);
}

uint64_t sql_packed_size(const struct sql_packed *packed)
{
    return packed->head.size + packed->runs[packed->run_count - 1].offset;
}

static int compare_with_run(const void *key, const void *element)
{
    const uint64_t offset = *(const uint64_t *)key;
    const struct run *run = element;
    return offset < run[0].offset ? -1 : offset >= run[1].offset;
}

static uint64_t smaller(uint64_t one, uint64_t other)
{
    return one < other ? one : other;
}

int sql_packed_read(struct sql_packed *packed, uint64_t offset, uint64_t size, struct buffer *out)
{
    int result = SQLITE_OK;
    const uint64_t end = smaller(offset + size, sql_packed_size(packed)), head = packed->head.size;
    if (offset < head) buffer_append(out, packed->head.data + offset, smaller(end, head) - offset);
    for (uint64_t at = offset - smaller(offset, head); result == SQLITE_OK && head + at < end;) {
        const struct run *run =
            bsearch(&at, packed->runs, packed->run_count - 1, sizeof *run, compare_with_run);
        assert(run != NULL);
        const size_t part = smaller(end - head, run[1].offset) - at;
        buffer_reserve(out, part);
        result = packed->file->pMethods->xRead(packed->file, out->data + out->size, (int)part,
                                               (int64_t)(run->file_offset + at - run->offset));
        out->size += part;
        at += part;
    }
    return result;
}
