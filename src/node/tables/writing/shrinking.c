/*
 * Returns the space of deleted rows to the file system, with SQLite's incremental vacuum. That
 * moves pages from the end of the file into free ones. Unlike VACUUM, it works in short steps, and
 * needs no second copy of the file.
 */
#include "node/tables/internal.h"

#include <stdio.h>

#define STEP_PAGES 2048
/* SQLite searches the list of free pages for each page that it releases. A step is limited to so
 * many comparisons, which take about a tenth of a second. */
#define STEP_COMPARISONS (1u << 27)
/* Moving a page may also change its parent, the pointer map and the list of free pages. */
#define WAL_BYTES_PER_PAGE (8 * SQL_PAGE_BYTES)
/* Free pages are kept if new rows would use them up within so many intervals. */
#define REUSE_INTERVALS 600

static uint64_t smaller(uint64_t one, uint64_t other)
{
    return one < other ? one : other;
}

uint32_t sql_plan_shrinking(struct sql_shrinking *shrinking, uint64_t pages, uint64_t free_pages,
                            uint64_t disk_bytes)
{
    const uint64_t kept = shrinking->spare_pages + (pages - free_pages) / 8;
    const uint64_t reused = shrinking->free_pages - smaller(shrinking->free_pages, free_pages);
    uint64_t count = 0;
    if (free_pages > kept + reused * REUSE_INTERVALS)
        count =
            smaller(smaller(free_pages - kept, STEP_PAGES),
                    smaller(1 + STEP_COMPARISONS / free_pages, disk_bytes / WAL_BYTES_PER_PAGE));
    shrinking->free_pages = free_pages - count;
    return (uint32_t)count;
}

int sql_release_pages(sqlite3 *db, uint32_t count)
{
    char sql[48];
    if (count == 0) return SQLITE_OK; /* To the pragma, 0 means all. */
    snprintf(sql, sizeof sql, "PRAGMA incremental_vacuum(%u)", (unsigned)count);
    return sql_execute(db, sql);
}
