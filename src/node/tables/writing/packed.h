/*
 * The packed form of a file of SQL tables, which is what a backup contains. It has no read records,
 * because a restore replays no entries, and the records have copies of deleted rows. Its search
 * indexes are empty, because they have deleted words. It also omits the free pages, except for
 * those that list the others. Little-endian:
 *
 *   u32   the number of runs of consecutive pages
 *         for each run: u32 the number of its pages, u32 the number of pages omitted after it
 *         the pages of all runs
 *
 * lua/moonclave/cli/backups/tables.lua restores the file, by filling the gaps with empty pages.
 *
 * Packing changes no file and needs no disk space. Its time depends on the size of the records and
 * the search indexes, and not on that of the app's tables. Functions that return an int return
 * SQLite's result code.
 */
#ifndef MOONCLAVE_NODE_TABLES_WRITING_PACKED_H
#define MOONCLAVE_NODE_TABLES_WRITING_PACKED_H

#include "base/buffer.h"
#include "node/tables/integrity/checksums.h"

struct sql_packed;

/* Packs a database file as of its last checkpoint, which must be this version. The file is
 * borrowed, and must not change until sql_packed_close. Sets *packed, to null after a failure. */
int sql_packed_open(sqlite3_file *file, int page_bytes, struct sql_version version,
                    struct sql_packed **packed);
void sql_packed_close(struct sql_packed *packed); /* Null is allowed. */

uint64_t sql_packed_size(const struct sql_packed *packed); /* in bytes */
/* Appends `size` bytes from this offset on, or fewer at the end. It verifies their pages, and
 * adds their summands to *sum. A reader begins with a sum of 0, and reads each byte once. Its last
 * read fails if the file's checksum is wrong. */
int sql_packed_read(struct sql_packed *packed, uint64_t offset, uint64_t size, uint64_t *sum,
                    struct buffer *out);

#endif
