/* Reads the cluster's secret file, derives credentials from it, and formats tokens. See
 * secret.h. */
#include "node/secure/secret.h"

#include "base/text.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <openssl/core_names.h>
#include <openssl/crypto.h>
#include <openssl/kdf.h>
#include <openssl/params.h>
#include <openssl/rand.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define FILE_BYTES_MAX 4096
static const char secret_prefix[] = "mcs1.", token_prefix[] = "mct1.";

/* ---- text ---- */

static void write_hex(const uint8_t *bytes, size_t size, char *text)
{
    for (size_t i = 0; i < size; i++)
        snprintf(text + 2 * i, 3, "%02x", bytes[i]);
}

static bool read_hex(struct slice text, uint8_t *bytes, size_t size)
{
    if (text.size != 2 * size) return false;
    for (size_t i = 0; i < text.size; i++) {
        uint8_t at = text.data[i];
        int digit = at >= '0' && at <= '9' ? at - '0' : at >= 'a' && at <= 'f' ? at - 'a' + 10 : -1;
        if (digit < 0) return false;
        bytes[i / 2] = (uint8_t)(bytes[i / 2] << 4 | digit);
    }
    return true;
}

/* ---- keys ---- */

/* Stops the program if OpenSSL fails, because an all-zero key would leave the cluster open. */
static void derive(const uint8_t secret[SECRET_SIZE], struct slice about, uint8_t *key, size_t size)
{
    const OSSL_PARAM parameters[] = {
        OSSL_PARAM_construct_utf8_string(OSSL_KDF_PARAM_DIGEST, (char *)"SHA256", 0),
        OSSL_PARAM_construct_octet_string(OSSL_KDF_PARAM_KEY, (void *)secret, SECRET_SIZE),
        OSSL_PARAM_construct_octet_string(OSSL_KDF_PARAM_INFO, (void *)about.data, about.size),
        OSSL_PARAM_construct_end(),
    };

    /* EVP_PKEY_derive gives the same key, but creating its context costs more than HKDF itself. */
    EVP_KDF *hkdf = EVP_KDF_fetch(NULL, OSSL_KDF_NAME_HKDF, NULL);
    EVP_KDF_CTX *context = hkdf != NULL ? EVP_KDF_CTX_new(hkdf) : NULL;
    bool derived = context != NULL && EVP_KDF_derive(context, key, size, parameters) == 1;
    EVP_KDF_CTX_free(context);
    EVP_KDF_free(hkdf);

    if (!derived) {
        fputs("moonclave: OpenSSL cannot derive a key (HKDF with SHA-256)\n", stderr);
        abort();
    }
}

static void derive_key(const uint8_t secret[SECRET_SIZE], const char *identity,
                       struct credential *credential)
{
    /* cppcheck-suppress ctuuninitvar ; snprintf only writes the identity. */
    snprintf(credential->identity, sizeof credential->identity, "%s", identity);
    derive(secret, slice_text(identity), credential->key, sizeof credential->key);
}

void secrets_credential(const struct secrets *secrets, const char *identity,
                        struct credential *credential)
{
    assert(secrets->count > 0);
    derive_key(secrets->bytes[0], identity, credential);
}

bool credential_equal(const struct credential *a, const struct credential *b)
{
    return strcmp(a->identity, b->identity) == 0 &&
           CRYPTO_memcmp(a->key, b->key, sizeof a->key) == 0;
}

bool secrets_accept(const struct secrets *secrets, const struct credential *credential)
{
    bool accepted = false;
    for (size_t i = 0; i < secrets->count; i++) {
        struct credential ours;
        derive_key(secrets->bytes[i], credential->identity, &ours);
        accepted |= credential_equal(&ours, credential);
    }
    return accepted;
}

void credential_key_name(const struct credential *credential, char name[KEY_NAME_MAX + 1])
{
    uint8_t fingerprint[8];
    derive(credential->key, slice_text("fingerprint"), fingerprint, sizeof fingerprint);
    size_t size = (size_t)snprintf(name, KEY_NAME_MAX + 1, "%s/", credential->identity);
    write_hex(fingerprint, sizeof fingerprint, name + size);
}

bool secrets_find_key(const struct secrets *secrets, struct slice name,
                      struct credential *credential)
{
    struct slice fingerprint = name, given = slice_split(&fingerprint, '/');
    char identity[ACCESS_IDENTITY_MAX + 1] = "", ours[KEY_NAME_MAX + 1];
    if (given.size == 0 || given.size > ACCESS_IDENTITY_MAX) return false;
    memcpy(identity, given.data, given.size);
    for (size_t i = 0; i < secrets->count; i++) {
        derive_key(secrets->bytes[i], identity, credential);
        credential_key_name(credential, ours);
        if (given.size == name.size || slice_is(name, ours)) return true;
    }
    return false;
}

/* ---- tokens ---- */

void token_write(const struct credential *credential, char text[TOKEN_TEXT_MAX + 1])
{
    size_t size =
        (size_t)snprintf(text, TOKEN_TEXT_MAX + 1, "%s%s.", token_prefix, credential->identity);
    write_hex(credential->key, sizeof credential->key, text + size);
}

bool token_read(struct slice text, struct credential *credential)
{
    struct access access;
    size_t digits = 2 * SECRET_SIZE;
    text = text_trim(text);
    if (!slice_take_prefix(&text, token_prefix) || text.size <= digits + 1) return false;
    size_t size = text.size - digits - 1;
    if (size > ACCESS_IDENTITY_MAX || text.data[size] != '.') return false;
    if (!access_parse(slice_of(text.data, size), &access)) return false;
    memcpy(credential->identity, text.data, size);
    credential->identity[size] = 0;
    return read_hex(slice_of(text.data + size + 1, digits), credential->key,
                    sizeof credential->key);
}

/* ---- the file ---- */

void secret_make(char text[SECRET_TEXT_SIZE + 1])
{
    uint8_t bytes[SECRET_SIZE];
    if (RAND_priv_bytes(bytes, sizeof bytes) != 1) {
        fputs("moonclave: the system has no random numbers\n", stderr);
        abort();
    }
    strcpy(text, secret_prefix);
    write_hex(bytes, sizeof bytes, text + strlen(secret_prefix));
}

static enum error_code read_lines(const char *path, struct slice text, struct secrets *secrets,
                                  struct error *error)
{
    if (text_is_utf16(text))
        return error_set(error, ERROR_USAGE, "%s is saved as UTF-16: save it as UTF-8", path);

    for (size_t number = 1; text.size > 0; number++) {
        struct slice line = text_trim(slice_split(&text, '\n'));
        if (line.size == 0 || line.data[0] == '#') continue;

        if (secrets->count == SECRETS_MAX) {
            return error_set(error, ERROR_USAGE,
                             "%s: more than %d secrets: remove those that no node uses any more",
                             path, SECRETS_MAX);
        }
        if (!slice_take_prefix(&line, secret_prefix) ||
            !read_hex(line, secrets->bytes[secrets->count], SECRET_SIZE)) {
            return error_set(error, ERROR_USAGE,
                             "%s: line %zu is not a secret: `moonclave secret` makes one", path,
                             number);
        }
        secrets->count++;
    }

    if (secrets->count > 0) return ERROR_OK;
    return error_set(error, ERROR_USAGE, "%s is empty: `moonclave secret > FILE` makes a secret",
                     path);
}

enum error_code secrets_read(const char *path, struct secrets *secrets, struct error *error)
{
    char text[FILE_BYTES_MAX + 1];
    struct stat about;
    *secrets = (struct secrets){0};

    /* An empty name is an error, so that a node does not start without the secret that it was meant
     * to have. */
    if (path[0] == 0)
        return error_set(
            error, ERROR_USAGE,
            "MOONCLAVE_SECRET_FILE or --secret-file is empty: name a file, or unset it");
    if ((strstr(path, secret_prefix) != NULL || strstr(path, token_prefix) != NULL) &&
        stat(path, &about) != 0) {
        return error_set(error, ERROR_USAGE,
                         "a secret or a token was given instead of the secret file: give the "
                         "name of the file, or put a token into MOONCLAVE_TOKEN");
    }

    int file = open(path, O_RDONLY | O_CLOEXEC);
    ssize_t size = file >= 0 && fstat(file, &about) == 0 ? read(file, text, sizeof text) : -1;
    int why = errno;
    if (file >= 0) close(file);
    if (size < 0)
        return error_set(error, ERROR_UNAVAILABLE, "cannot read the secret file %s: %s", path,
                         strerror(why));

    /* systemd's LoadCredential= provides a root-owned file with an ACL for the service, which shows
     * as mode 440. */
    bool from_systemd = about.st_uid == 0 && about.st_gid == 0 && (about.st_mode & 0777) == 0440;
    if (!from_systemd && (about.st_mode & (S_IRWXG | S_IRWXO)) != 0) {
        return error_set(
            error, ERROR_USAGE,
            "the secret file %s is accessible to other users (mode %03o): chmod 600 %s", path,
            (unsigned)about.st_mode & 0777, path);
    }

    enum error_code code =
        size > FILE_BYTES_MAX
            ? error_set(error, ERROR_USAGE,
                        "the secret file %s has more than %d bytes: shorten its comments", path,
                        FILE_BYTES_MAX)
            : read_lines(path, slice_of(text, (size_t)size), secrets, error);
    OPENSSL_cleanse(text, sizeof text);
    return code;
}
