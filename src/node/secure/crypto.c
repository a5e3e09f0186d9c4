/* HMAC, scrypt and signatures for apps, with OpenSSL. See crypto.h. */
#include "node/secure/crypto.h"

#include <openssl/bn.h>
#include <openssl/core_names.h>
#include <openssl/decoder.h>
#include <openssl/err.h>
#include <openssl/hmac.h>
#include <openssl/rsa.h>

#define SCRYPT_BYTES_MAX (257 << 20)

/* Clears the thread's OpenSSL error queue, because TLS would mistake those errors for its own. */
static bool outcome(bool succeeded)
{
    ERR_clear_error();
    return succeeded;
}

bool crypto_hmac(struct slice key, struct slice text, uint8_t out[CRYPTO_HASH_SIZE])
{
    return outcome(HMAC(EVP_sha256(), key.data, (int)key.size, text.data, text.size, out, NULL) !=
                   NULL);
}

bool crypto_digest(const char *algorithm, struct slice text, struct buffer *out)
{
    uint8_t digest[EVP_MAX_MD_SIZE];
    size_t size;
    bool made = EVP_Q_digest(NULL, algorithm, NULL, text.data, text.size, digest, &size) == 1;
    if (made) buffer_append(out, digest, size);
    return outcome(made);
}

bool crypto_scrypt(struct slice password, struct slice salt, const uint64_t cost[3],
                   uint8_t out[CRYPTO_HASH_SIZE])
{
    return outcome(EVP_PBE_scrypt((const char *)password.data, password.size, salt.data, salt.size,
                                  cost[0], cost[1], cost[2], SCRYPT_BYTES_MAX, out,
                                  CRYPTO_HASH_SIZE) == 1);
}

bool crypto_equal(struct slice a, struct slice b)
{
    return a.size == b.size && CRYPTO_memcmp(a.data, b.data, a.size) == 0;
}

/* An RSA exponent must be odd and at least 3 (RFC 8017, section 3.1), but OpenSSL reads any number.
 * With the exponent 1, a signature proves nothing. */
static bool has_invalid_exponent(const EVP_PKEY *key)
{
    if (!EVP_PKEY_is_a(key, "RSA")) return false;
    BIGNUM *exponent = NULL;
    const bool is_valid = EVP_PKEY_get_bn_param(key, OSSL_PKEY_PARAM_RSA_E, &exponent) == 1 &&
                          BN_is_odd(exponent) && !BN_is_one(exponent);
    BN_free(exponent);
    return !is_valid;
}

EVP_PKEY *crypto_key_read(struct slice bytes, char kind[32], int *bits)
{
    EVP_PKEY *key = NULL;
    OSSL_DECODER_CTX *decoder =
        OSSL_DECODER_CTX_new_for_pkey(&key, NULL, NULL, NULL, 0, NULL, NULL);
    bool read = decoder != NULL && OSSL_DECODER_from_data(decoder, &bytes.data, &bytes.size) == 1;
    OSSL_DECODER_CTX_free(decoder);
    if (read && has_invalid_exponent(key)) {
        EVP_PKEY_free(key);
        read = false;
    }
    if (read && !EVP_PKEY_get_group_name(key, kind, 32, NULL))
        snprintf(kind, 32, "%s", EVP_PKEY_get0_type_name(key));
    if (read) *bits = EVP_PKEY_get_bits(key);
    return outcome(read) ? key : NULL;
}

void crypto_key_free(EVP_PKEY *key)
{
    EVP_PKEY_free(key);
}

static bool begin(EVP_MD_CTX *context, struct crypto_scheme scheme, bool signs)
{
    EVP_PKEY_CTX *options = NULL;
    if (context == NULL || (signs ? EVP_DigestSignInit_ex : EVP_DigestVerifyInit_ex)(
                               context, &options, scheme.digest, NULL, NULL, scheme.key, NULL) != 1)
        return false;
    return !scheme.pss || (EVP_PKEY_CTX_set_rsa_padding(options, RSA_PKCS1_PSS_PADDING) > 0 &&
                           EVP_PKEY_CTX_set_rsa_pss_saltlen(options, RSA_PSS_SALTLEN_DIGEST) > 0);
}

bool crypto_sign(struct crypto_scheme scheme, struct slice text, struct buffer *out)
{
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    size_t size = (size_t)EVP_PKEY_get_size(scheme.key);
    buffer_reserve(out, size);
    bool made = begin(context, scheme, true) &&
                EVP_DigestSign(context, out->data + out->size, &size, text.data, text.size) == 1;
    if (made) out->size += size;
    EVP_MD_CTX_free(context);
    return outcome(made);
}

bool crypto_verify(struct crypto_scheme scheme, struct slice text, struct slice signature)
{
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    bool valid =
        begin(context, scheme, false) && /* a malformed signature gives -1, not 0 */
        EVP_DigestVerify(context, signature.data, signature.size, text.data, text.size) == 1;
    EVP_MD_CTX_free(context);
    return outcome(valid);
}
