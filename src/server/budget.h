/*
 * The budget for the memory that clients make this node hold (client_memory_max). README.md has its
 * rules.
 *
 * It counts the buffers of clients' and workers' streams, what each protocol keeps for a
 * connection, the requests that wait in the host or for a worker, and the results of live queries.
 */
#ifndef MOONCLAVE_SERVER_BUDGET_H
#define MOONCLAVE_SERVER_BUDGET_H

#include "server/server.h"

/* a request up to this size is read without a reservation */
#define SMALL_REQUEST_BYTES (32 * 1024)
/* how many large answers are remembered, to share them with later clients */
#define SHARED_ANSWERS 4

struct connection;

/* A connection's part of the budget. Initially zero. */
struct claim {
    size_t granted; /* bytes that are reserved for the connection */
    size_t wanted;  /* the larger reservation for which it waits; 0: it does not wait */
    size_t kept;    /* bytes that its protocol keeps besides */
    size_t live;    /* bytes of its live queries */
    size_t parked;  /* while it waits: the bytes that it holds meanwhile */
    uint64_t since_ms;
    TAILQ_ENTRY(connection) link;
};

enum answer_format { ANSWER_BYTES, ANSWER_JSON };

struct shared_answer {
    struct net_shared *encoded; /* null: this slot is free */
    enum answer_format format;
    struct buffer value; /* for JSON: the msgpack value that was encoded */
    uint64_t used_ms;
};

struct budget {
    TAILQ_HEAD(, connection) waiting; /* for a reservation, in order of arrival */
    size_t parked;                    /* the sum of their claim.parked */
    size_t grants;                    /* connections that have a reservation */
    bool oldest_next;                 /* whose turn it is among those that wait */
    bool is_short;                    /* more than half is used, or a connection waits */
    bool is_full;                     /* nothing is free for large requests and results */
    size_t turn_bytes;                /* of the large HTTP bodies that this turn has served */
    uint64_t checked_ms, trimmed_ms;
    struct shared_answer answers[SHARED_ANSWERS];
    size_t answer_bytes; /* of their values */
    uv_timer_t timer;    /* causes turns while memory is short, or answers are remembered */
    struct log_gate log_gate;
};

/* ---- budget.c ---- */

void budget_open(struct server *server);
void budget_close(struct server *server);
/* Closes stalled connections and grants reservations. It must not be called from within the
 * host. */
void budget_turn(struct server *server);

/* Reports what the protocol holds for the connection: `kept` bytes, and a reservation of `needed`
 * bytes, which may be 0, for a large message that is still to come. `excused` means that the node,
 * not the client, is the cause of any delay. Returns false if the connection must wait for the
 * reservation. It is woken or refused later. */
bool budget_claim(struct connection *connection, size_t kept, size_t needed, bool excused);
/* Ends the reservation, or the wait for one. */
void budget_release(struct connection *connection);
/* Adds to the bytes that the connection's live queries hold, or subtracts from them. */
void budget_add_live(struct connection *connection, int64_t bytes);
/* Returns the reservation for a request of unknown size, of which `arrived` bytes are here. */
size_t budget_for_request(const struct server *server, size_t arrived, size_t bytes_max);
/* Returns how many bytes of unsent answers a connection may have and still be read. */
size_t budget_unsent_max(const struct server *server);
/* Must the connection wait for answers to its requests before it may send more? */
bool budget_has_enough_requests(const struct connection *connection);
/* Checks that a body of JSON can be decoded within the budget, and in a short turn. TOO_LARGE. */
enum error_code budget_check_json(const struct server *server, struct slice json,
                                  struct error *error);
/* Must a subscriber with so many unsent bytes be dropped instead of getting another message? */
bool budget_drops_subscriber(struct server *server, size_t unsent);

/* ---- answers.c ---- */

/* Returns a large answer in this format, as bytes that all connections with an equal answer share.
 * The result is borrowed until the next call. Returns null if the answer is small, or cannot be
 * encoded. */
struct net_shared *answers_share(struct server *server, enum answer_format format,
                                 struct slice value);
/* Appends the bytes to the connection's output. Large ones are shared. */
void answers_send(struct connection *connection, struct slice bytes);
/* Forgets the answers that were last used before this time. Returns true if others remain. */
bool answers_forget(struct server *server, uint64_t before_ms);

#endif
