/* The cryptography that apps can use, all implemented by OpenSSL. Every function may run on any
 * thread. */
#ifndef MOONCLAVE_NODE_SECURE_CRYPTO_H
#define MOONCLAVE_NODE_SECURE_CRYPTO_H

#include "base/buffer.h"

#define CRYPTO_HASH_SIZE 32

/* crypto_hmac and crypto_scrypt return false if OpenSSL fails. */
/* Computes HMAC-SHA256. */
bool crypto_hmac(struct slice key, struct slice text, uint8_t out[CRYPTO_HASH_SIZE]);
/* scrypt (RFC 7914). `cost` is N, r and p. It needs 128 * N * r bytes of memory, and fails above
 * 256 MiB. */
bool crypto_scrypt(struct slice password, struct slice salt, const uint64_t cost[3],
                   uint8_t out[CRYPTO_HASH_SIZE]);

/* Appends the digest that OpenSSL calls `algorithm`. Unlike digest_append, it returns false if
 * OpenSSL lacks the algorithm, as it lacks MD5 in FIPS mode. */
bool crypto_digest(const char *algorithm, struct slice text, struct buffer *out);

/* Compares in a time that depends only on the sizes, not on the contents. */
bool crypto_equal(struct slice a, struct slice b);

struct evp_pkey_st; /* a public or private key */

/* Reads a public or private key in PEM or DER. Sets *bits to its size, and `kind` to its curve or
 * else its type: "prime256v1", "RSA", "ED25519". Returns null if there is no key, if it is
 * encrypted, or if it has an invalid RSA exponent. Free the result with crypto_key_free. */
struct evp_pkey_st *crypto_key_read(struct slice bytes, char kind[32], int *bits);
void crypto_key_free(struct evp_pkey_st *key); /* accepts null */

struct crypto_scheme {
    struct evp_pkey_st *key;
    const char *digest; /* "SHA256"; null for Ed25519 */
    bool pss;           /* RSA-PSS, with a salt as long as the digest */
};
/* crypto_sign appends a signature to `out`, and returns false if the key is not a private key.
 * ECDSA signatures are in DER. */
bool crypto_sign(struct crypto_scheme scheme, struct slice text, struct buffer *out);
bool crypto_verify(struct crypto_scheme scheme, struct slice text, struct slice signature);

#endif
