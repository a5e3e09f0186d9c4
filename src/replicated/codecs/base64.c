/* Strict base64 on top of OpenSSL's lenient functions. See base64.h. */
#include "replicated/codecs/base64.h"

#include <limits.h>
#include <openssl/evp.h>

#define PIECE_SIZE (3 * 16384) /* OpenSSL counts in int. A multiple of 3 needs no padding. */

void base64_encode(struct slice bytes, struct buffer *out)
{
    buffer_reserve(out, (bytes.size + 2) / 3 * 4 + 1); /* OpenSSL adds a zero byte */
    for (size_t at = 0; at < bytes.size; at += PIECE_SIZE) {
        size_t size = bytes.size - at < PIECE_SIZE ? bytes.size - at : PIECE_SIZE;
        out->size += (size_t)EVP_EncodeBlock(out->data + out->size, bytes.data + at, (int)size);
    }
}

/* OpenSSL accepts several texts for the same bytes, so the result is encoded again and compared
 * with the text. */
bool base64_decode(struct slice text, struct buffer *out)
{
    if (text.size == 0) return true;
    if (text.size % 4 != 0 || text.size > INT_MAX) return false;
    size_t size = text.size / 4 * 3;
    buffer_reserve(out, size);
    if (text.data[text.size - 1] == '=') size -= text.data[text.size - 2] == '=' ? 2 : 1;
    uint8_t *bytes = out->data + out->size;
    if (EVP_DecodeBlock(bytes, text.data, (int)text.size) < (int)size) return false;
    struct buffer again = {0};
    base64_encode(slice_of(bytes, size), &again);
    bool exact = slice_equal(buffer_slice(&again), text);
    buffer_deinit(&again);
    if (exact) out->size += size;
    return exact;
}
