/* Unpacks gzip (RFC 1952). */
#ifndef MOONCLAVE_PROTOCOL_HTTP_GZIP_H
#define MOONCLAVE_PROTOCOL_HTTP_GZIP_H

#include "base/buffer.h"
#include "base/error.h"

/* Appends at most bytes_max bytes. TOO_LARGE: there would be more; BAD_REQUEST: not gzip, or incomplete. `out` then
 * has a part. */
enum error_code gzip_unpack(struct slice packed, size_t bytes_max, struct buffer *out);

#endif
