/* gzip on zlib. The output is checked against its limit after every piece: a kilobyte can unpack to a megabyte. */
#include "protocol/http/gzip.h"

#include "base/memory.h"

#include <zlib.h>

#define PIECE       (64 * 1024)
#define WINDOW_GZIP (MAX_WBITS + 16) /* gzip's own header and checksum, nothing else */

enum error_code gzip_unpack(struct slice packed, size_t bytes_max, struct buffer *out)
{
    z_stream stream = {0};
    size_t start = out->size;
    int status = packed.size <= UINT32_MAX ? inflateInit2(&stream, WINDOW_GZIP) : Z_DATA_ERROR;
    stream.next_in = (Bytef *)(uintptr_t)packed.data; /* zlib does not write there */
    stream.avail_in = (uInt)packed.size;
    while (status == Z_OK && out->size - start <= bytes_max) {
        buffer_reserve(out, PIECE);
        stream.next_out = out->data + out->size;
        stream.avail_out = PIECE;
        status = inflate(&stream, Z_NO_FLUSH);
        out->size += PIECE - stream.avail_out;
        /* A file may have several members: `cat a.gz b.gz` is one. */
        if (status == Z_STREAM_END && stream.avail_in > 0) status = inflateReset(&stream);
    }
    if (status == Z_MEM_ERROR) memory_fail(PIECE);
    inflateEnd(&stream);
    if (out->size - start > bytes_max) return ERROR_TOO_LARGE;
    return status == Z_STREAM_END ? ERROR_OK : ERROR_BAD_REQUEST;
}
