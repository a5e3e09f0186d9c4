/* See records.h. Sections are those of RFC 8446. */
#include "secure/records.h"

#include <assert.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <string.h>

enum { HEADER_SIZE = 5, TAG_SIZE = 16 };
enum { ALERT = 21, HANDSHAKE = 22, DATA = 23 };
#define RECORDS_PER_KEY (UINT64_C(1) << 20) /* 5.5 allows 2^24.5 */

static const uint8_t key_update[] = {24, 0, 0, 1, 0}; /* 4.6.3; a last byte of 1 requests an update in return */

/* ---- keys ---- */

/* HKDF-Expand-Label without a context (7.1). Up to the size of the hash that is one HMAC (RFC 5869, 2.3). */
static void expand(const struct traffic *traffic, const char *label, uint8_t *out, uint8_t size)
{
    uint8_t info[32] = {0, size, (uint8_t)strlen(label)}, block[32];
    memcpy(info + 3, label, info[2]);
    info[4 + info[2]] = 1;
    bool made = HMAC(EVP_sha256(), traffic->secret, sizeof traffic->secret, info, 5u + info[2], block, NULL) != NULL;
    assert(made);
    memcpy(out, block, size);
    OPENSSL_cleanse(block, sizeof block);
}

/* Derives the key (7.3). With `next`, advances to the next secret first (7.2). */
static void derive(struct traffic *traffic, bool next)
{
    if (next) expand(traffic, "tls13 traffic upd", traffic->secret, sizeof traffic->secret);
    expand(traffic, "tls13 key", traffic->key, sizeof traffic->key);
    expand(traffic, "tls13 iv", traffic->iv, sizeof traffic->iv);
    traffic->sequence = 0;
}

void records_begin(struct records *records, size_t size_max)
{
    records->size_max = size_max;
    derive(&records->in, false);
    derive(&records->out, false);
}

/* Encrypts or decrypts the `size` bytes after the header into `out` (5.2, 5.3). false: the tag does not match. */
static bool protect(struct traffic *traffic, bool encrypt, const uint8_t *record, size_t size, uint8_t *out, void *tag)
{
    static _Thread_local EVP_CIPHER_CTX *cipher;
    const EVP_CIPHER *first = cipher == NULL ? EVP_aes_128_gcm() : NULL;
    OSSL_PARAM with_tag[] = {OSSL_PARAM_octet_string("tag", tag, TAG_SIZE), OSSL_PARAM_END};
    uint8_t nonce[sizeof traffic->iv];
    int count;
    if (cipher == NULL) cipher = EVP_CIPHER_CTX_new();
    memcpy(nonce, traffic->iv, sizeof nonce);
    for (size_t i = 0; i < 8; i++) nonce[sizeof nonce - 1 - i] ^= (uint8_t)(traffic->sequence >> 8 * i);
    traffic->sequence++;
    bool works = cipher != NULL &&
                 EVP_CipherInit_ex2(cipher, first, traffic->key, nonce, encrypt, encrypt ? NULL : with_tag) == 1 &&
                 EVP_CipherUpdate(cipher, NULL, &count, record, HEADER_SIZE) == 1 &&
                 EVP_CipherUpdate(cipher, out, &count, record + HEADER_SIZE, (int)size) == 1;
    assert(works);
    return EVP_CipherFinal_ex(cipher, out + size, &count) == 1 &&
           (!encrypt || EVP_CIPHER_CTX_get_params(cipher, with_tag) == 1);
}

/* ---- in ---- */

/* `size` includes the content, its type and the zero padding. */
static const char *open_one(struct records *records, const uint8_t *record, size_t size, struct buffer *plain)
{
    buffer_reserve(plain, size);
    uint8_t *content = plain->data + plain->size, tag[TAG_SIZE];
    memcpy(tag, record + HEADER_SIZE + size, TAG_SIZE);
    if (!protect(&records->in, false, record, size, content, tag)) return "a record was modified in transit";
    while (size > 1 && content[size - 1] == 0) size--;
    uint8_t type = content[--size];
    if (type == DATA) {
        plain->size += size;
    } else if (type == HANDSHAKE && size == 5 && memcmp(content, key_update, 4) == 0 && content[4] <= 1) {
        records->update_asked |= content[4] == 1;
        derive(&records->in, true);
    } else if (type == ALERT && size == 2 && (content[1] == 0 || content[1] == 90)) { /* or user_canceled (6.1) */
        records->ended = true;
    } else {
        return type == ALERT ? "the other side reports an error" : "an unexpected message";
    }
    return NULL;
}

const char *records_open(struct records *records, struct slice received, struct buffer *plain)
{
    struct buffer *part = &records->part;
    if (part->size > 0) {
        buffer_append_slice(part, received);
        received = buffer_slice(part);
    }
    while (!records->ended && received.size >= HEADER_SIZE) {
        size_t size = (size_t)received.data[3] << 8 | received.data[4];
        if (received.data[0] != DATA || size <= TAG_SIZE || size > RECORD_SIZE + 1 + TAG_SIZE)
            return "bytes that are not a record";
        if (received.size < HEADER_SIZE + size) break;
        const char *wrong = open_one(records, received.data, size - TAG_SIZE, plain);
        if (wrong != NULL) return wrong;
        received = slice_of(received.data + HEADER_SIZE + size, received.size - HEADER_SIZE - size);
    }
    if (records->ended || received.size == 0)
        buffer_deinit(part);
    else if (part->size > 0)
        buffer_consume(part, part->size - received.size);
    else
        buffer_append_slice(part, received);
    return NULL;
}

/* ---- out ---- */

static void seal_one(struct records *records, uint8_t type, const uint8_t *content, size_t size, struct buffer *sealed)
{
    size_t length = size + 1 + TAG_SIZE;
    if (records->closed) return;
    buffer_reserve(sealed, HEADER_SIZE + length);
    uint8_t *record = sealed->data + sealed->size, *inner = record + HEADER_SIZE;
    memcpy(record, (uint8_t[]){DATA, 3, 3, (uint8_t)(length >> 8), (uint8_t)length}, HEADER_SIZE);
    memcpy(inner, content, size);
    inner[size] = type;
    bool done = protect(&records->out, true, record, size + 1, inner, inner + size + 1);
    assert(done);
    sealed->size += HEADER_SIZE + length;
}

void records_seal(struct records *records, struct slice plain, struct buffer *sealed)
{
    for (size_t at = 0, most = records->size_max; at < plain.size; at += most) {
        if (records->update_asked || records->out.sequence >= RECORDS_PER_KEY) {
            seal_one(records, HANDSHAKE, key_update, sizeof key_update, sealed);
            derive(&records->out, true);
            records->update_asked = false;
        }
        seal_one(records, DATA, plain.data + at, plain.size - at < most ? plain.size - at : most, sealed);
    }
}

void records_close(struct records *records, bool failed, struct buffer *sealed)
{
    seal_one(records, ALERT, failed ? (uint8_t[]){2, 20} : (uint8_t[]){1, 0}, 2, sealed);
    records->closed = true;
}
