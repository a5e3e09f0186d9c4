/* See sha1.h. */
#include "secure/sha1.h"

#include <openssl/sha.h>
#include <stdio.h>
#include <stdlib.h>

void sha1_text(struct slice bytes, char text[SHA1_TEXT_SIZE + 1])
{
    uint8_t digest[SHA_DIGEST_LENGTH];
    if (SHA1(bytes.data, bytes.size, digest) == NULL) {
        fputs("moonclave: OpenSSL cannot compute SHA-1: check the providers in its configuration\n", stderr);
        abort();
    }
    for (size_t i = 0; i < SHA1_TEXT_SIZE; i++) text[i] = "0123456789abcdef"[digest[i / 2] >> (i % 2 ? 0 : 4) & 15];
    text[SHA1_TEXT_SIZE] = 0;
}
