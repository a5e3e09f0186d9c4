/*
 * The cluster's secret, and the keys that are derived from it: key(identity) = HKDF-SHA256(secret,
 * identity). No key is stored anywhere. A node checks a token by deriving its key again.
 *
 * A secret file has one secret per line, "mcs1." and 64 hexadecimal digits; lines that begin with
 * '#' are comments. The first secret is used to connect and to make tokens. All of them are
 * accepted, so a cluster can change its secret without downtime.
 */
#ifndef MOONCLAVE_NODE_SECURE_SECRET_H
#define MOONCLAVE_NODE_SECURE_SECRET_H

#include "base/error.h"
#include "replicated/request/access.h"

#define SECRET_SIZE      32
#define SECRETS_MAX      8
#define SECRET_TEXT_SIZE (5 + 2 * SECRET_SIZE) /* "mcs1." and the digits */
#define TOKEN_TEXT_MAX   (5 + ACCESS_IDENTITY_MAX + 1 + 2 * SECRET_SIZE)

struct secrets {
    size_t count; /* 0: none */
    uint8_t bytes[SECRETS_MAX][SECRET_SIZE];
};

/* An identity and its secret key, which together authenticate one side of a connection. */
struct credential {
    char identity[ACCESS_IDENTITY_MAX + 1];
    uint8_t key[SECRET_SIZE];
};

/* Reads a secret file. Returns UNAVAILABLE if the file cannot be read, and USAGE if other users can
 * read it or a line is not a secret. */
enum error_code secrets_read(const char *path, struct secrets *secrets, struct error *error);
/* Writes a new secret, made from the system's random numbers. */
void secret_make(char text[SECRET_TEXT_SIZE + 1]);

/* Derives an identity's credential from the first secret. */
void secrets_credential(const struct secrets *secrets, const char *identity,
                        struct credential *credential);
/* Writes a credential as a token: "mct1.read.grafana.1805241600.KEY". */
void token_write(const struct credential *credential, char text[TOKEN_TEXT_MAX + 1]);
/* Parses a token. Returns false if the text is not a token. Does not verify the key. */
bool token_read(struct slice text, struct credential *credential);

/* Returns true if both the identity and the key are equal. Compares the keys in constant time, as
 * does the next function. */
bool credential_equal(const struct credential *a, const struct credential *b);
/* Returns true if the credential is derived from one of the secrets. */
bool secrets_accept(const struct secrets *secrets, const struct credential *credential);

/* A key name identifies a pre-shared key in the TLS handshake. It consists of the identity and a
 * fingerprint, which tells which of several secrets the key is derived from. */
#define KEY_NAME_MAX (ACCESS_IDENTITY_MAX + 1 + 16)
void credential_key_name(const struct credential *credential, char name[KEY_NAME_MAX + 1]);
/* Finds the credential for a key name. Other programs send an identity without a fingerprint; its
 * key is derived from the first secret. Returns false if no secret yields such a key. */
bool secrets_find_key(const struct secrets *secrets, struct slice name,
                      struct credential *credential);

#endif
