/*
 * The records of TLS 1.3 after the handshake (RFC 8446, section 5), for tls.c only. OpenSSL does the handshake, HMAC
 * and AES-128-GCM; this file frames and numbers the records, as kernel TLS does.
 *
 * Why: SSL_read and SSL_write touch many kilobytes for each connection. With hundreds of clients those are
 * never in a cache, and cost a sixth of a put. Here a connection is under 200 bytes, and all share one cipher context.
 */
#ifndef MOONCLAVE_SECURE_RECORDS_H
#define MOONCLAVE_SECURE_RECORDS_H

#include "base/buffer.h"

#define RECORD_SIZE 16384 /* the most that a record carries */

struct traffic { /* of one direction */
    uint64_t sequence;
    uint8_t key[16], iv[12], secret[32];
};

struct records {
    struct traffic in, out;
    struct buffer part; /* a partly received record */
    size_t size_max;    /* of the data in a record that is sent */
    bool ended;         /* the other side has sent close_notify */
    bool closed;        /* this side has sent an alert, and sends nothing more */
    bool update_asked;  /* the other side wants a new key before more data */
};

/* Both secrets must be set, and must not have protected any record yet. */
void records_begin(struct records *records, size_t size_max);
/* Appends the data of all complete records. Returns null or an error text. Do not call again after an error. */
const char *records_open(struct records *records, struct slice received, struct buffer *plain);
void records_seal(struct records *records, struct slice plain, struct buffer *sealed);
/* The last record: close_notify, or bad_record_mac after a failure. */
void records_close(struct records *records, bool failed, struct buffer *sealed);

#endif
