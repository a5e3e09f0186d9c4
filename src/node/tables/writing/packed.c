/*
 * See packed.h. SQLite itself deletes the records, in an overlay that keeps its writes in memory.
 * These are few, because it only adds the records' pages to the freelist. That list consists of
 * trunk pages, which name the other free pages (section 1.5 of SQLite's file format).
 *
 * The file's checksum is adjusted for each page that is changed or omitted, so a wrong checksum
 * stays wrong. Pages that were free before are empty, and add nothing to it.
 */
#include "node/tables/writing/packed.h"

#include "base/memory.h"
#include "node/store/inspect/vfs_overlay.h"
#include "node/tables/internal.h"

#include <assert.h>
#include <stdlib.h>

#define FIRST_TRUNK_AT 32 /* in the file's header */

/* Consecutive pages that are not omitted. */
struct run {
    uint64_t offset, file_offset; /* where they begin after the head, and in the file */
};

struct sql_packed {
    struct store_file_overlay overlay;
    struct sql_vfs checked;
    sqlite3 *db;
    struct sql_tracker *tracker; /* of `db` */
    struct buffer head;          /* the bytes before the pages */
    struct run *runs;            /* the last one marks the end */
    size_t run_count, run_capacity;
};

static int read_page(struct sql_packed *packed, uint32_t number, uint8_t *page)
{
    const int size = packed->checked.page_bytes;
    sqlite3_file *file = packed->tracker->file;
    return file->pMethods->xRead(file, page, size, (int64_t)(number - 1) * size);
}

static int write_page(struct sql_packed *packed, uint32_t number, const uint8_t *page)
{
    const int size = packed->checked.page_bytes;
    sqlite3_file *file = packed->tracker->file;
    return file->pMethods->xWrite(file, page, size, (int64_t)(number - 1) * size);
}

/* With secure_delete = FAST, SQLite erases the root pages, and does not write the freed pages. */
static int begin(struct sql_packed *packed, struct sql_version version)
{
    int result =
        sql_open_database("/" SQL_FILE, &packed->db, SQLITE_OPEN_READWRITE | SQLITE_OPEN_NOMUTEX,
                          packed->checked.name);
    if (result != SQLITE_OK) return result;
    packed->tracker = sql_tracker_of(packed->db);
    packed->tracker->version = version;
    packed->tracker->ignores_wal = true;
    result = sqlite3_exec(packed->db,
                          "PRAGMA locking_mode = EXCLUSIVE; PRAGMA secure_delete = FAST;"
                          "PRAGMA temp_store = MEMORY; PRAGMA cell_size_check = ON",
                          NULL, NULL, NULL);
    return result != SQLITE_OK ? result : sql_begin(packed->db);
}

static int delete_records(struct sql_packed *packed)
{
    int result = sql_delete_records(packed->db);
    if (result == SQLITE_OK) result = sql_words_define_tokenizer(packed->db);
    if (result == SQLITE_OK) result = sql_search_clear(packed->db);
    if (result == SQLITE_OK) result = sql_commit(packed->db);
    return result != SQLITE_OK ? result : sqlite3_wal_checkpoint(packed->db, NULL);
}

/* Sets the bits of the pages that the trunk page *trunk names, and advances to the next trunk. With
 * `erases`, the pages whose bits were not set yet leave the checksum. So do the rows that remain
 * after the list if a page of a record has become a trunk, which are erased. */
static int visit_trunk(struct sql_packed *packed, uint32_t *trunk, bool erases, uint8_t *is_free)
{
    struct sql_version *version = &packed->tracker->version;
    const int size = packed->checked.page_bytes;
    const uint32_t number = *trunk;
    uint8_t page[SQL_PAGE_BYTES];
    int result = read_page(packed, number, page);
    if (result != SQLITE_OK) return result;

    const size_t end = 8 + 4 * (size_t)get_u32_big(page + 4),
                 usable = (size_t)size - SQL_TRAILER_BYTES;
    if (end > usable) return SQLITE_CORRUPT;

    for (size_t at = 8; result == SQLITE_OK && at < end; at += 4) {
        const uint32_t bit = get_u32_big(page + at) - 1;
        uint64_t summand = 0;
        if (bit >= version->pages) return SQLITE_CORRUPT;
        if (erases && !(is_free[bit / 8] >> bit % 8 & 1))
            result = sql_read_summand(packed->tracker->file, bit + 1, &summand);
        version->checksum -= summand;
        is_free[bit / 8] |= (uint8_t)(1u << bit % 8);
    }
    *trunk = get_u32_big(page);
    if (result != SQLITE_OK || !erases) return result;

    const uint64_t before = sql_summand(page, size, number);
    memset(page + end, 0, usable - end);
    const uint64_t change = sql_summand(page, size, number) - before;
    version->checksum += change;
    return change == 0 ? SQLITE_OK : write_page(packed, number, page);
}

static int find_free_pages(struct sql_packed *packed, bool erases, uint8_t *is_free)
{
    uint8_t first[SQL_PAGE_BYTES];
    int result = read_page(packed, 1, first);
    if (result != SQLITE_OK) return result;
    uint32_t trunk = get_u32_big(first + FIRST_TRUNK_AT);
    for (uint32_t left = packed->tracker->version.pages; result == SQLITE_OK && trunk != 0; left--)
        result = left > 0 ? visit_trunk(packed, &trunk, erases, is_free) : SQLITE_CORRUPT;
    if (result != SQLITE_OK || !erases) return result;
    sql_put_checksum(first, packed->tracker->version.checksum);
    return write_page(packed, 1, first);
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
    const uint64_t size = (uint64_t)packed->checked.page_bytes;
    packed->runs =
        memory_grow(packed->runs, packed->run_count, &packed->run_capacity, sizeof *packed->runs);
    packed->runs[packed->run_count++] = (struct run){stored * size, page * size};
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

int sql_packed_open(sqlite3_file *file, int page_bytes, struct sql_version version,
                    struct sql_packed **out)
{
    struct sql_packed *packed = memory_zero(1, sizeof *packed);
    uint8_t *is_free = memory_zero(version.pages / 8 + 1, 1);
    store_file_overlay_init(&packed->overlay, file);
    sql_vfs_init(&packed->checked, &packed->overlay.base, page_bytes);
    int result = begin(packed, version);
    if (result == SQLITE_OK) result = find_free_pages(packed, false, is_free);
    if (result == SQLITE_OK) result = delete_records(packed);
    if (result == SQLITE_OK && packed->tracker->version.pages != version.pages)
        result = SQLITE_CORRUPT;
    if (result == SQLITE_OK) result = find_free_pages(packed, true, is_free);
    if (result == SQLITE_OK) list_runs(packed, version.pages, is_free);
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

int sql_packed_read(struct sql_packed *packed, uint64_t offset, uint64_t size, uint64_t *sum,
                    struct buffer *out)
{
    const uint64_t page_bytes = (uint64_t)packed->checked.page_bytes;
    const uint64_t end = smaller(offset + size, sql_packed_size(packed)), head = packed->head.size;
    if (offset < head) buffer_append(out, packed->head.data + offset, smaller(end, head) - offset);

    for (uint64_t at = offset - smaller(offset, head); head + at < end;) {
        const struct run *run =
            bsearch(&at, packed->runs, packed->run_count - 1, sizeof *run, compare_with_run);
        assert(run != NULL);
        const uint32_t number = (uint32_t)((run->file_offset + at - run->offset) / page_bytes + 1);
        const size_t skipped = at % page_bytes,
                     part = smaller(end - head - at, page_bytes - skipped);

        uint8_t page[SQL_PAGE_BYTES];
        const int result = read_page(packed, number, page);
        if (result != SQLITE_OK) return result;
        buffer_append(out, page + skipped, part);
        if (skipped == 0) *sum += sql_summand(page, (int)page_bytes, number);
        at += part;
    }

    return end == sql_packed_size(packed) ? sql_expect_sum(*sum, 0) : SQLITE_OK;
}
