/*
 * TLS 1.3 over memory: bytes in, bytes out. Both sides prove that they have the same key, which is derived from the
 * cluster's secret (RFC 8446: external pre-shared keys, always with a fresh ECDHE share). There are no certificates to
 * manage, and recorded traffic stays secret when the secret leaks.
 */
#ifndef MOONCLAVE_SECURE_TLS_H
#define MOONCLAVE_SECURE_TLS_H

#include "secure/secret.h"

struct tls;

/* The key that the other side names: secrets_find_key, and whatever else speaks against it. false: refused. */
typedef bool (*tls_find)(void *context, struct slice key_name, struct credential *credential);

struct tls *tls_connect(const struct credential *credential);
struct tls *tls_accept(tls_find find, void *context);
void tls_free(struct tls *tls); /* null is allowed */

/* A certificate with its key, for clients that have no secret: browsers, Prometheus. PEM files; the first may have the
 * whole chain. Null, with USAGE: they cannot be read, or do not belong together. */
struct tls_certificate;
struct tls_certificate *tls_certificate_read(const char *path, const char *key_path, struct error *error);
void tls_certificate_free(struct tls_certificate *certificate); /* null is allowed; its connections go on */
struct tls *tls_serve(const struct tls_certificate *certificate);

/* Takes bytes that have come, and appends what they say to `plain`. UNAUTHORIZED: the other side has no key that is
 * accepted here, or accepts none of ours. BAD_REQUEST: they are not TLS, or were changed on the way. Then what tls_seal
 * gives should still be sent: it tells the other side. */
enum error_code tls_open(struct tls *tls, struct slice received, struct buffer *plain, struct error *error);
/* The other side has said that nothing more comes. */
bool tls_ended(const struct tls *tls);
/* TLS has bytes of its own for tls_seal: handshake messages or an alert. */
bool tls_speaks(const struct tls *tls);
/* Moves what can be sent from `plain` to `sealed`, encrypted, after whatever the handshake has to say. Until it is done
 * `plain` keeps its bytes. */
void tls_seal(struct tls *tls, struct buffer *plain, struct buffer *sealed);
/* Nothing more will be sent. */
void tls_end(struct tls *tls, struct buffer *sealed);
/* Both sides have proven themselves. */
bool tls_ready(const struct tls *tls);
/* What the connection is proven by; valid as long as `tls`. */
const struct credential *tls_credential(const struct tls *tls);

#endif
