/* SHA-256 and SHA-1, with OpenSSL. See digests.h. */
#include "secure/digests.h"

#include <openssl/evp.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

/* Finding an algorithm by its name costs more than hashing a short text, so it is done once. */
static EVP_MD *sha256;

static _Noreturn void fail(const char *algorithm)
{
    fprintf(stderr,
            "moonclave: OpenSSL cannot compute %s: check the providers in its configuration\n",
            algorithm);
    abort();
}

void digest_append(const char *algorithm, struct slice bytes, bool as_text, struct buffer *out)
{
    uint8_t digest[EVP_MAX_MD_SIZE];
    size_t size;
    if (!EVP_Q_digest(NULL, algorithm, NULL, bytes.data, bytes.size, digest, &size))
        fail(algorithm);
    if (!as_text) buffer_append(out, digest, size);
    for (size_t i = 0; as_text && i < 2 * size; i++)
        buffer_append(out, &"0123456789abcdef"[digest[i / 2] >> (i % 2 ? 0 : 4) & 15], 1);
}

static void fetch_sha256(void)
{
    sha256 = EVP_MD_fetch(NULL, "SHA256", NULL);
}

void digest_128(struct slice bytes, uint64_t hash[2])
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    uint8_t digest[EVP_MAX_MD_SIZE];
    pthread_once(&once, fetch_sha256);
    if (!sha256 || !EVP_Digest(bytes.data, bytes.size, digest, NULL, sha256, NULL)) fail("SHA256");
    hash[0] = get_u64(digest);
    hash[1] = get_u64(digest + 8);
}
