/* See gather.h. */
#include "node/tables/writing/gather.h"

#include <assert.h>

#define WRITE_BYTES_MAX 65536 /* SQLite's largest page, which every VFS can write at once */

int sql_gather_write(struct sql_gather *gather, sqlite3_file *file,
                     const sqlite3_io_methods *methods, struct slice bytes, int64_t at)
{
    assert(gather->file == NULL || gather->file == file);
    const size_t size = gather->bytes.size;
    if (size == 0 || at != gather->at + (int64_t)size || size + bytes.size > WRITE_BYTES_MAX) {
        const int result = sql_gather_flush(gather);
        if (result != SQLITE_OK) return result;
        *gather = (struct sql_gather){file, methods, gather->bytes, at};
    }
    buffer_append_slice(&gather->bytes, bytes);
    return SQLITE_OK;
}

int sql_gather_flush(struct sql_gather *gather)
{
    if (gather == NULL || gather->bytes.size == 0) return SQLITE_OK;
    const int size = (int)gather->bytes.size;
    gather->bytes.size = 0;
    return gather->methods->xWrite(gather->file, gather->bytes.data, size, gather->at);
}
