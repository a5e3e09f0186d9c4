/*
 * The checksums of the pages of the SQL tables. SQLite lets a file reserve bytes at the end of each
 * page, and ignores them, so any program can still read the file. They hold a trailer:
 *
 *   8 bytes   the balance: what the trailer adds to SQLite's checksum of a WAL frame
 *   8 bytes   the stamp: the number of the commit that wrote the page, or 0
 *   8 bytes   the hash of all bytes before it, seeded with the page's number
 *   8 bytes   the filler
 *
 * The seed exposes a page in the wrong place. A page of zeros, or one beyond the end of a truncated
 * file, has a wrong hash too, and so has every page that another program has written. A page whose
 * last write the disk has lost has a right hash, and is noticed by file_sum.c.
 *
 * The WAL. A page gets its trailer when it is written to the WAL, because another program may make
 * the checkpoint that copies it to the database file. By then SQLite has computed its own checksum
 * of the WAL frame, and recovery drops a frame that does not match it. That checksum is linear
 * (section 4.2 of SQLite's file format), so the trailer can make up for all changes to the page:
 * the balance is the checksum of SQLite's page minus that of the changed page without a trailer,
 * and the filler is chosen so that the trailer adds exactly the balance. Both have the byte order
 * of the machine, as SQLite's checksum has.
 *
 * Recovery. SQLite takes a damaged frame for the torn end of the WAL, and drops it with all later
 * commits. That is harmless, since the log or another node has their rows, unless a checkpoint has
 * already copied some of their pages. The file would then mix sound pages of different times. The
 * stamps reveal this: a page of the database file is newer than the file's last commit, or, if that
 * checkpoint was interrupted, older than a dropped frame that the last commit includes.
 *
 * Deleted rows. With secure_delete, SQLite 3.40.1 zeroes deleted cells and free pages. But when it
 * moves cells between the pages of a b-tree, it leaves copies in the unallocated middle of a page,
 * and does not erase those later. That region is zeroed whenever a page is written to the WAL. So
 * the database file, and every copy and backup of it, has only the rows that exist, whichever
 * program has made the checkpoints. The exception is a deleted rowid that still separates two pages
 * in their parent. A purge removes it (writing/separators.c).
 */
#include "node/tables/integrity/checksums.h"

#include "base/buffer.h"
#include "base/hash.h"
#include "base/memory.h"
#include "node/store/walscan.h"
#include "node/tables/writing/gather.h"

#include <assert.h>
#include <stdio.h>

#define FILE_HEADER_BYTES  100
#define CHECKSUM_HIGH_AT   60         /* user_version in that header */
#define CHECKSUM_LOW_AT    68         /* application_id */
#define FRAME_HEADER_BYTES 24         /* it begins with the number of the frame's page */
#define LOCK_PAGE_OFFSET   0x40000000 /* SQLite never reads or writes the page at this offset */
#define READS_MAX          16384      /* pages in sql_tracker.reads */
#define STAMP_FROM_END     24
#define INTERIOR_PAGE      2 /* the first byte of an index b-tree page */
#define LEAF_PAGE          10
#define ROWID_INNER_PAGE   5 /* the same for a table b-tree */
#define ROWID_LEAF_PAGE    13

/* The addition to an open database or WAL. It follows the file of the VFS below, whose pMethods
 * points to it. */
struct checked {
    sqlite3_io_methods methods; /* those of `plain`, except for xRead, xWrite and xClose */
    const sqlite3_io_methods *plain;
    struct sql_vfs *vfs;
    bool is_wal;
    struct sql_tracker *tracker; /* belongs to the database file, which is closed after its WAL */
    uint32_t next_page;          /* of the frame whose header was just written; 0: none */
};

static const uint8_t zeros[SQL_PAGE_BYTES];
static thread_local char damage[128];
static thread_local bool has_damage;

static struct checked *checked_of(const sqlite3_file *file)
{
    return (struct checked *)(uintptr_t)file->pMethods;
}

/* ---- a page ---- */

/* Returns what these bytes add to SQLite's checksum of a frame that ends with them. */
static struct wal_sum sum_of(const void *bytes, int size)
{
    return wal_sum_forward(__BYTE_ORDER__ == __ORDER_BIG_ENDIAN__, (struct wal_sum){0}, bytes,
                           (size_t)size);
}

/* Computes the 16 bytes that must follow the page's stamp. */
static void compute_seal(const uint8_t *page, int size, uint32_t number, uint8_t *seal)
{
    struct wal_sum trailer[3]; /* it begins with the balance */
    put_u64(seal, hash_seeded(page, (size_t)size - 16, number));
    memcpy(trailer, page + size - SQL_TRAILER_BYTES, 16);
    memcpy(trailer + 2, seal, 8);
    const struct wal_sum balance = trailer[0], sum = sum_of(trailer, sizeof trailer),
                         filler = {balance.a - sum.a - sum.b, balance.b - sum.b - balance.a};
    memcpy(seal + 8, &filler, 8);
}

void sql_make_empty_page(uint8_t *page, uint32_t number)
{
    memset(page, 0, SQL_PAGE_BYTES);
    compute_seal(page, SQL_PAGE_BYTES, number, page + SQL_PAGE_BYTES - 16);
}

static bool is_sound(const uint8_t *page, int size, uint32_t number)
{
    uint8_t seal[16];
    compute_seal(page, size, number, seal);
    return memcmp(seal, page + size - sizeof seal, sizeof seal) == 0;
}

/* The trailer does not count, because it differs between the WAL and the database file. */
uint64_t sql_summand(const uint8_t *page, int size, uint32_t number)
{
    const size_t usable = (size_t)size - SQL_TRAILER_BYTES;
    if (number == 1)
        return -((uint64_t)get_u32_big(page + CHECKSUM_HIGH_AT) << 32 |
                 get_u32_big(page + CHECKSUM_LOW_AT));
    return memcmp(page, zeros, usable) == 0 ? 0 : hash_seeded(page, usable, number);
}

void sql_put_checksum(uint8_t *first_page, uint64_t checksum)
{
    for (int i = 0; i < 4; i++) {
        first_page[CHECKSUM_HIGH_AT + i] = (uint8_t)(checksum >> (56 - 8 * i));
        first_page[CHECKSUM_LOW_AT + i] = (uint8_t)(checksum >> (24 - 8 * i));
    }
}

/* Pointer map pages are at fixed intervals (section 1.8 of SQLite's file format). Their first byte
 * can look like the type of a b-tree page. */
static bool is_pointer_map(uint32_t number, int size)
{
    const uint32_t interval = (uint32_t)(size - SQL_TRAILER_BYTES) / 5 + 1;
    const uint32_t place = number - (number + interval - 2) % interval;
    return number == place + (place == LOCK_PAGE_OFFSET / (uint32_t)size + 1);
}

/* Zeroes the unallocated region of a b-tree page (section 1.6 of SQLite's file format).
 *
 * An overflow or freelist page begins with a page number, whose first byte could pass for a page
 * type in a very large file. Pages of that type are then left alone, and `moonclave purge` reports
 * that. The margin allows for new pages that are still only in SQLite's cache.
 *
 * Returns true if the page has changed. */
static bool scrub(uint8_t *page, int size, uint32_t file_pages)
{
    const int type = page[0], end = page[5] << 8 | page[6];
    const bool is_interior = type == INTERIOR_PAGE || type == ROWID_INNER_PAGE;
    const int start = (is_interior ? 12 : 8) + 2 * (page[3] << 8 | page[4]);
    if (!is_interior && type != LEAF_PAGE && type != ROWID_LEAF_PAGE) return false;
    if ((int)(file_pages >> 24) >= type - 1 || start >= end || end > size - SQL_TRAILER_BYTES)
        return false;
    if (memcmp(page + start, zeros, (size_t)(end - start)) == 0) return false;
    memset(page + start, 0, (size_t)(end - start));
    return true;
}

static int report_damage(uint32_t number, const char *where, const char *what)
{
    snprintf(damage, sizeof damage, "page %u%s %s", (unsigned)number, where, what);
    has_damage = true;
    return SQLITE_CORRUPT;
}

int sql_expect_sum(uint64_t found, uint64_t expected)
{
    if (found == expected) return SQLITE_OK;
    snprintf(damage, sizeof damage, "the file has a wrong checksum: the disk has lost a write");
    has_damage = true;
    return SQLITE_CORRUPT;
}

const char *sql_take_damage(const char *otherwise)
{
    const char *text = has_damage ? damage : otherwise;
    has_damage = false;
    return text;
}

static size_t frame_at(const struct checked *own, int64_t at)
{
    return (size_t)((at - STORE_WAL_HEADER_SIZE) / (FRAME_HEADER_BYTES + own->vfs->page_bytes));
}

/* Finds the number of the page at this offset. SQLite writes a frame's header before its page. */
static int page_number(sqlite3_file *file, int64_t at, uint32_t *number)
{
    const struct checked *own = checked_of(file);
    const struct sql_frames *frames = &own->tracker->frames;
    if (own->is_wal && frame_at(own, at) < frames->count) {
        *number = frames->items[frame_at(own, at)].page;
        return SQLITE_OK;
    }
    uint8_t bytes[4] = {0};
    int result =
        own->is_wal ? own->plain->xRead(file, bytes, 4, at - FRAME_HEADER_BYTES) : SQLITE_OK;
    *number = own->is_wal ? get_u32_big(bytes) : (uint32_t)(at / own->vfs->page_bytes + 1);
    return result;
}

/* Reads a page and finds its number, with one call of the VFS below. */
static int read_unverified(sqlite3_file *file, uint8_t *page, int64_t at, uint32_t *number)
{
    const struct checked *own = checked_of(file);
    const int size = own->vfs->page_bytes;
    if (!own->is_wal || frame_at(own, at) < own->tracker->frames.count) {
        const int result = page_number(file, at, number);
        return result == SQLITE_OK ? own->plain->xRead(file, page, size, at) : result;
    }
    uint8_t frame[FRAME_HEADER_BYTES + SQL_PAGE_BYTES] = {0};
    const int result =
        own->plain->xRead(file, frame, FRAME_HEADER_BYTES + size, at - FRAME_HEADER_BYTES);
    *number = get_u32_big(frame);
    memcpy(page, frame + FRAME_HEADER_BYTES, (size_t)size);
    return result;
}

/* SQLite's VFS reports an unreadable sector as IOERR_CORRUPTFS. */
static int read_page(sqlite3_file *file, uint8_t *page, int64_t at)
{
    const struct checked *own = checked_of(file);
    const int size = own->vfs->page_bytes;
    const char *where = own->is_wal ? " in its WAL" : "";
    uint32_t number;

    if (at == LOCK_PAGE_OFFSET && !own->is_wal) {
        memset(page, 0, (size_t)size);
        return SQLITE_OK;
    }

    const int result = read_unverified(file, page, at, &number);
    /* CREATE TABLE moves a page aside to make room for its root, and then reads the vacated page,
     * even if the same transaction has added it and the file does not have it yet. */
    const uint32_t old_pages = own->tracker->version.pages;
    if (result == SQLITE_IOERR_SHORT_READ && !own->is_wal && old_pages > 0 && number > old_pages)
        return SQLITE_OK;

    if (result == SQLITE_IOERR_SHORT_READ || result == SQLITE_IOERR_CORRUPTFS)
        return report_damage(number, where, "is missing or cannot be read");
    if (result != SQLITE_OK || is_sound(page, size, number)) return result;
    return report_damage(number, where,
                         "has a wrong checksum: it is damaged, or another program has written it");
}

/* ---- the frames that a connection has written ---- */

/* Returns the offset of a frame's page. */
static int64_t offset_of(const struct checked *own, size_t frame)
{
    return STORE_WAL_HEADER_SIZE + FRAME_HEADER_BYTES +
           (int64_t)frame * (FRAME_HEADER_BYTES + own->vfs->page_bytes);
}

static int read_frame(sqlite3_file *wal, uint8_t *page, int64_t at)
{
    const struct checked *own = checked_of(wal);
    const struct sql_frames *frames = &own->tracker->frames;
    const size_t frame = frame_at(own, at);
    const int result = read_page(wal, page, at);
    if (result != SQLITE_OK || frame >= frames->count) return result;
    const struct sql_frame *written = &frames->items[frame];
    return sql_expect_sum(sql_summand(page, own->vfs->page_bytes, written->page), written->summand);
}

/* SQLite reads a page from the database file only if a checkpoint has copied its newest frame. */
static int read_checkpointed(sqlite3_file *file, uint8_t *page, int64_t at)
{
    const struct checked *own = checked_of(file);
    struct sql_tracker *tracker = own->tracker;
    const uint32_t number = (uint32_t)(at / own->vfs->page_bytes + 1);
    const int result = read_page(file, page, at);
    if (result != SQLITE_OK || tracker->ignores_wal || number > tracker->version.pages)
        return result;
    const uint64_t summand = sql_summand(page, own->vfs->page_bytes, number);
    if (tracker->reads.count == READS_MAX) sql_frames_truncate(&tracker->reads, 0);
    sql_frames_append(&tracker->reads, number, summand);
    const struct sql_frame *frame =
        sql_frames_find(&tracker->frames, number, tracker->frames.committed);
    return frame != NULL ? sql_expect_sum(summand, frame->summand) : SQLITE_OK;
}

/* Makes the tracker ready for a write to this frame. SQLite either appends a frame, beginning with
 * its header, or overwrites only the page in a frame of the same transaction. Unknown frames before
 * an appended one are commits of an earlier connection. */
static int prepare_frame(sqlite3_file *wal, size_t frame)
{
    struct checked *own = checked_of(wal);
    struct sql_frames *frames = &own->tracker->frames;
    if (own->next_page == 0) return SQLITE_OK;
    sql_frames_truncate(frames, frame);
    while (frames->count < frame) {
        uint8_t page[SQL_PAGE_BYTES];
        uint32_t number;
        int result = read_page(wal, page, offset_of(own, frames->count));
        if (result == SQLITE_OK) result = page_number(wal, offset_of(own, frames->count), &number);
        if (result != SQLITE_OK) return result;
        sql_frames_append(frames, number, sql_summand(page, own->vfs->page_bytes, number));
        frames->committed = frames->count;
    }
    sql_frames_append(frames, own->next_page, 0);
    own->next_page = 0;
    return SQLITE_OK;
}

/* ---- the calls that are changed ---- */

/* SQLite reads the file's header before it looks at the WAL, which may have a sound version of a
 * torn first page. It reads that page again before it relies on the header. */
static int read_database(sqlite3_file *file, void *out, int size, sqlite3_int64 at)
{
    const struct checked *own = checked_of(file);
    const int page_bytes = own->vfs->page_bytes;
    uint8_t page[SQL_PAGE_BYTES];
    if (at + size <= FILE_HEADER_BYTES) return own->plain->xRead(file, out, size, at);
    for (int done = 0, part; done < size; done += part) {
        const int skipped = (int)((at + done) % page_bytes);
        const int result = read_checkpointed(file, page, at + done - skipped);
        if (result != SQLITE_OK) return result;
        part = page_bytes - skipped < size - done ? page_bytes - skipped : size - done;
        memcpy((uint8_t *)out + done, page + skipped, (size_t)part);
    }
    return SQLITE_OK;
}

/* Recovery reads whole frames. SQLite's checksum does not notice a frame that is torn only in its
 * trailer, so such a frame is given an invalid header, which ends the WAL there. */
static int read_wal(sqlite3_file *file, void *out, int size, sqlite3_int64 at)
{
    const struct checked *own = checked_of(file);
    const int page_bytes = own->vfs->page_bytes;
    uint8_t *frame = out;
    const int flushed = sql_gather_flush(own->tracker->gather);
    if (flushed != SQLITE_OK) return flushed;
    if (size == page_bytes) return read_frame(file, out, at);
    const int result = own->plain->xRead(file, out, size, at);
    if (result == SQLITE_IOERR_SHORT_READ && size == FRAME_HEADER_BYTES + page_bytes)
        return report_damage(get_u32_big(frame), " in its WAL", "is missing");
    if (result == SQLITE_OK && size == FRAME_HEADER_BYTES + page_bytes &&
        !is_sound(frame + FRAME_HEADER_BYTES, page_bytes, get_u32_big(frame)))
        memset(frame, 0, FRAME_HEADER_BYTES);
    return result;
}

/* Scrubs and stamps `page`, a copy of what SQLite writes to the WAL. Returns its balance, to
 * which the bytes before the first change add nothing. */
static struct wal_sum change_for_wal(struct sql_vfs *vfs, const uint8_t *original, uint8_t *page,
                                     uint32_t number)
{
    const int size = vfs->page_bytes;
    int from = size - SQL_TRAILER_BYTES;
    if (vfs->pages > 0) {
        if (number > vfs->pages) vfs->pages = number;
        if (!is_pointer_map(number, size) && scrub(page, size, vfs->pages)) from = 0;
    }
    memset(page + size - SQL_TRAILER_BYTES, 0, SQL_TRAILER_BYTES);
    const struct wal_sum before = sum_of(original + from, size - from),
                         after = sum_of(page + from, size - from);
    put_u64(page + size - STAMP_FROM_END, vfs->stamp);
    return (struct wal_sum){before.a - after.a, before.b - after.b};
}

static int write_below(sqlite3_file *file, const void *bytes, int size, int64_t at)
{
    const struct checked *own = checked_of(file);
    struct sql_gather *gather = own->tracker->gather;
    /* SQLite syncs the header of the WAL before it writes a frame. */
    if (gather == NULL || !own->is_wal || at == 0) return own->plain->xWrite(file, bytes, size, at);
    return sql_gather_write(gather, file, own->plain, slice_of(bytes, (size_t)size), at);
}

static int write_sealed(sqlite3_file *file, uint8_t *page, uint32_t number, struct wal_sum balance,
                        int64_t at)
{
    const struct checked *own = checked_of(file);
    const int size = own->vfs->page_bytes;
    memcpy(page + size - SQL_TRAILER_BYTES, &balance, 8);
    compute_seal(page, size, number, page + size - 16);
    return write_below(file, page, size, at);
}

/* A checkpoint keeps the stamp that the page has in the WAL. It clears the balance, which is a
 * hash of deleted data. */
static int write_database(sqlite3_file *file, const void *bytes, int size, sqlite3_int64 at)
{
    uint8_t page[SQL_PAGE_BYTES];
    assert(size == checked_of(file)->vfs->page_bytes);
    memcpy(page, bytes, (size_t)size);
    return write_sealed(file, page, (uint32_t)(at / size + 1), (struct wal_sum){0}, at);
}

static int write_wal(sqlite3_file *file, const void *bytes, int size, sqlite3_int64 at)
{
    struct checked *own = checked_of(file);
    uint8_t page[SQL_PAGE_BYTES];
    if (size == FRAME_HEADER_BYTES) own->next_page = get_u32_big(bytes);
    if (at == 0) sql_frames_truncate(&own->tracker->frames, 0); /* The WAL begins again. */
    if (size <= STORE_WAL_HEADER_SIZE) return write_below(file, bytes, size, at);
    assert(size == own->vfs->page_bytes);
    const int result = prepare_frame(file, frame_at(own, at));
    if (result != SQLITE_OK) return result;
    assert(frame_at(own, at) < own->tracker->frames.count);
    struct sql_frame *frame = &own->tracker->frames.items[frame_at(own, at)];
    memcpy(page, bytes, (size_t)size);
    const struct wal_sum balance = change_for_wal(own->vfs, bytes, page, frame->page);
    frame->summand = sql_summand(page, size, frame->page);
    return write_sealed(file, page, frame->page, balance, at);
}

static int close_database(sqlite3_file *file)
{
    const struct checked *own = checked_of(file);
    sql_frames_deinit(&own->tracker->frames);
    sql_frames_deinit(&own->tracker->reads);
    memory_free(own->tracker);
    return own->plain->xClose(file);
}

static int checked_open(sqlite3_vfs *base, const char *name, sqlite3_file *file, int flags,
                        int *out_flags)
{
    struct sql_vfs *vfs = (struct sql_vfs *)base;
    const int result = vfs->below->xOpen(vfs->below, name, file, flags, out_flags);
    if (result != SQLITE_OK || !(flags & (SQLITE_OPEN_MAIN_DB | SQLITE_OPEN_WAL))) return result;

    struct checked *own = (void *)((char *)file + vfs->below->szOsFile);
    *own =
        (struct checked){*file->pMethods, file->pMethods, vfs, .is_wal = flags & SQLITE_OPEN_WAL};
    assert(own->methods.iVersion < 3); /* SQLite cannot map the file, so it reads every page */
    own->methods.xRead = own->is_wal ? read_wal : read_database;
    own->methods.xWrite = own->is_wal ? write_wal : write_database;

    if (own->is_wal) {
        own->tracker = checked_of(sqlite3_database_file_object(name))->tracker;
    } else {
        own->tracker = memory_zero(1, sizeof *own->tracker);
        own->tracker->file = file;
        own->methods.xClose = close_database;
    }
    file->pMethods = &own->methods;
    return SQLITE_OK;
}

/* The other methods of the VFS below find their state through pAppData, which is copied. */
void sql_vfs_init(struct sql_vfs *vfs, sqlite3_vfs *below, int page_bytes)
{
    assert(page_bytes <= SQL_PAGE_BYTES);
    assert(below->szOsFile % (int)alignof(struct checked) == 0);
    *vfs = (struct sql_vfs){.base = *below, .below = below, .page_bytes = page_bytes};
    snprintf(vfs->name, sizeof vfs->name, "checked-%p", (void *)vfs);
    vfs->base.zName = vfs->name;
    vfs->base.szOsFile += (int)sizeof(struct checked);
    vfs->base.xOpen = checked_open;
    sqlite3_vfs_register(&vfs->base, 0);
}

/* ---- whole files ---- */

/* Gets a connection's database file or WAL, and its size. */
static int file_of(sqlite3 *db, int which, sqlite3_file **file, sqlite3_int64 *size)
{
    sqlite3_file_control(db, NULL, which, file);
    *size = 0;
    return (*file)->pMethods != NULL ? (*file)->pMethods->xFileSize(*file, size) : SQLITE_OK;
}

struct sql_tracker *sql_tracker_of(sqlite3 *db)
{
    sqlite3_file *file;
    sqlite3_file_control(db, NULL, SQLITE_FCNTL_FILE_POINTER, &file);
    return checked_of(file)->tracker;
}

int sql_read_summand(sqlite3_file *file, uint32_t number, uint64_t *summand)
{
    uint8_t page[SQL_PAGE_BYTES];
    const int size = checked_of(file)->vfs->page_bytes;
    const int result = read_page(file, page, (int64_t)(number - 1) * size);
    *summand = result == SQLITE_OK ? sql_summand(page, size, number) : 0;
    return result;
}

static int read_frame_of(sqlite3 *db, size_t frame, uint8_t *page)
{
    sqlite3_file *wal;
    sqlite3_file_control(db, NULL, SQLITE_FCNTL_JOURNAL_POINTER, &wal);
    return read_frame(wal, page, offset_of(checked_of(wal), frame));
}

int sql_read_page(sqlite3 *db, uint32_t number, uint8_t *page)
{
    const struct sql_tracker *tracker = sql_tracker_of(db);
    const struct sql_frames *frames = &tracker->frames;
    const struct sql_frame *frame = sql_frames_find(frames, number, frames->count);
    if (frame != NULL) return read_frame_of(db, (size_t)(frame - frames->items), page);
    return read_page(tracker->file, page,
                     (int64_t)(number - 1) * checked_of(tracker->file)->vfs->page_bytes);
}

int sql_verify_frame(sqlite3 *db, size_t frame)
{
    uint8_t page[SQL_PAGE_BYTES];
    return read_frame_of(db, frame, page);
}

/* Only the pages that the WAL's frames name can be affected. A checkpoint syncs the WAL first, so a
 * power cut never causes this. */
int sql_verify_wal(sqlite3 *db, uint64_t stamp, bool *lags)
{
    sqlite3_file *file, *wal;
    sqlite3_int64 size, wal_size = 0;
    int result = file_of(db, SQLITE_FCNTL_FILE_POINTER, &file, &size);
    if (result == SQLITE_OK) result = file_of(db, SQLITE_FCNTL_JOURNAL_POINTER, &wal, &wal_size);

    const struct checked *own = checked_of(file);
    for (int64_t at = STORE_WAL_HEADER_SIZE + FRAME_HEADER_BYTES;
         result == SQLITE_OK && at < wal_size; at += FRAME_HEADER_BYTES + own->vfs->page_bytes) {
        uint8_t found[8] = {0}, logged[8] = {0};
        uint32_t number;
        result = page_number(wal, at, &number);
        const int64_t end = (int64_t)number * own->vfs->page_bytes;
        const int64_t frame_end = at + own->vfs->page_bytes;
        if (result != SQLITE_OK || end == 0 || end > size) continue;

        result = own->plain->xRead(file, found, 8, end - STAMP_FROM_END);
        if (result == SQLITE_OK && lags != NULL && frame_end <= wal_size) {
            result = checked_of(wal)->plain->xRead(wal, logged, 8, frame_end - STAMP_FROM_END);
            if (get_u64(found) < get_u64(logged) && get_u64(logged) <= stamp) *lags = true;
        }
        if (get_u64(found) > stamp)
            result = report_damage(number, "", "is newer than the WAL: one of them is damaged");
    }
    return result;
}
