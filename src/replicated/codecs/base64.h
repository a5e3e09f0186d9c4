/* Base64 with padding and without line breaks (RFC 4648, section 4), by OpenSSL. */
#ifndef MOONCLAVE_REPLICATED_CODECS_BASE64_H
#define MOONCLAVE_REPLICATED_CODECS_BASE64_H

#include "base/buffer.h"

/* Appends the text for `bytes` to `out`. */
void base64_encode(struct slice bytes, struct buffer *out);
/* Appends the bytes for `text` to `out`. Accepts only what base64_encode writes: no white space, no
 * missing padding, and no unused bits that are set. Returns false, and appends nothing, for any
 * other text. */
bool base64_decode(struct slice text, struct buffer *out);

#endif
