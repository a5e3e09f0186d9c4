/* SHA-256, with OpenSSL. See digests.h. */
#include "replicated/codecs/digests.h"

#include <openssl/evp.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#define DIGEST_BYTES 32

/* Finding an algorithm by its name costs more than hashing a short text, so it is done once. */
static EVP_MD *sha256;

static _Noreturn void fail(void)
{
    fputs("moonclave: OpenSSL cannot compute SHA256: check the providers in its configuration\n",
          stderr);
    abort();
}

static void fetch_sha256(void)
{
    sha256 = EVP_MD_fetch(NULL, "SHA256", NULL);
}

static void compute(struct slice bytes, uint8_t digest[DIGEST_BYTES])
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, fetch_sha256);
    if (!sha256 || !EVP_Digest(bytes.data, bytes.size, digest, NULL, sha256, NULL)) fail();
}

void digest_append(struct slice bytes, bool as_text, struct buffer *out)
{
    uint8_t digest[DIGEST_BYTES];
    compute(bytes, digest);
    if (!as_text) buffer_append(out, digest, sizeof digest);
    for (size_t i = 0; as_text && i < 2 * sizeof digest; i++)
        buffer_append(out, &"0123456789abcdef"[digest[i / 2] >> (i % 2 ? 0 : 4) & 15], 1);
}

void digest_128(struct slice bytes, uint64_t hash[2])
{
    uint8_t digest[DIGEST_BYTES];
    compute(bytes, digest);
    hash[0] = get_u64(digest);
    hash[1] = get_u64(digest + 8);
}
