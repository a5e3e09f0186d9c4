/* See digests.h. */
#include "secure/digests.h"

#include <openssl/evp.h>
#include <stdio.h>
#include <stdlib.h>

void digest_append(const char *algorithm, struct slice bytes, bool as_text, struct buffer *out)
{
    uint8_t digest[EVP_MAX_MD_SIZE];
    size_t size;
    if (!EVP_Q_digest(NULL, algorithm, NULL, bytes.data, bytes.size, digest, &size)) {
        fprintf(stderr,
                "moonclave: OpenSSL cannot compute %s: check the providers in its configuration\n",
                algorithm);
        abort();
    }
    if (!as_text) buffer_append(out, digest, size);
    for (size_t i = 0; as_text && i < 2 * size; i++)
        buffer_append(out, &"0123456789abcdef"[digest[i / 2] >> (i % 2 ? 0 : 4) & 15], 1);
}
