/* The cryptography that apps can use, all of it by OpenSSL. Every function may run on any
 * thread. */
#ifndef MOONCLAVE_SECURE_CRYPTO_H
#define MOONCLAVE_SECURE_CRYPTO_H

#include "base/buffer.h"

#define CRYPTO_HASH_SIZE 32

/* These return false if OpenSSL fails. */
/* with SHA-256 */
bool crypto_hmac(struct slice key, struct slice text, uint8_t out[CRYPTO_HASH_SIZE]);
/* scrypt (RFC 7914). `cost` is N, r and p. It needs 128 * N * r bytes of memory, and fails above
 * 256 MiB. */
bool crypto_scrypt(struct slice password, struct slice salt, const uint64_t cost[3],
                   uint8_t out[CRYPTO_HASH_SIZE]);

bool crypto_equal(struct slice a, struct slice b); /* Its time depends only on the sizes. */

struct evp_pkey_st; /* a public or private key */

/* Reads a key in PEM or DER, its size, and its curve or else its type: "prime256v1", "RSA",
 * "ED25519". Returns null if there is no key, or it is encrypted. */
struct evp_pkey_st *crypto_key_read(struct slice bytes, char kind[32], int *bits);
void crypto_key_free(struct evp_pkey_st *key); /* accepts null */

struct crypto_scheme {
    struct evp_pkey_st *key;
    const char *digest; /* "SHA256"; null for Ed25519 */
    bool pss;           /* RSA-PSS, with a salt as long as the digest */
};
/* A signature of ECDSA is in DER. crypto_sign appends one, and returns false if the key is not
 * private. */
bool crypto_sign(struct crypto_scheme scheme, struct slice text, struct buffer *out);
bool crypto_verify(struct crypto_scheme scheme, struct slice text, struct slice signature);

#endif
