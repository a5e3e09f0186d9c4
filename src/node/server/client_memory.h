/*
 * Limits the memory that clients make this node hold: the buffers of their streams, what each
 * protocol keeps for a connection, the requests that wait in the host or for a worker, and the
 * results of live queries. There are three limits:
 *
 *   one connection   an eighth of client_memory_max. The connection is not read while its waiting
 *                    requests or unsent responses exceed this, and gets no large result of a query
 *   one client       a quarter of it for a user, whose further requests are then rejected. A token
 *                    gets no large request or result beyond its share (base/shares.h)
 *   all clients      client_memory_max. Large requests and large results of queries are rejected
 *
 * A rejection is OVERLOADED, which is definite: a rejected request was not executed, and a query
 * has no effect. The result of a command is never replaced by a rejection. A limit applies to the
 * memory that is held already, so a single request or result passes whatever its size.
 *
 * Stalled clients must not make the node reject others. So they are closed as soon as the total is
 * near its limit, and so are the oldest unfinished handshakes beyond a quarter of it. Results of
 * commands and updates of live queries cannot be rejected. If those push the total far beyond the
 * limit, the largest holders are closed, too.
 *
 * For a client without a token, the memory of its socket in the kernel counts too.
 *
 * The queues to other nodes are not counted here: peer_queue_bytes_max bounds each of them.
 */
#ifndef MOONCLAVE_NODE_SERVER_CLIENT_MEMORY_H
#define MOONCLAVE_NODE_SERVER_CLIENT_MEMORY_H

#include "node/server/server.h"

#define SMALL_REQUEST_BYTES (32 * 1024) /* a request above this size is large */
#define LARGE_RESULT_BYTES  (64 * 1024) /* a result is large from this size on */
#define SHARED_BODIES       4           /* how many large bodies are remembered for sharing */

struct connection;

enum body_format { SHARED_AS_BYTES, SHARED_AS_JSON };

struct shared_body {
    struct net_shared *encoded; /* null: this slot is free */
    enum body_format format;
    struct buffer value; /* for JSON: the msgpack value that was encoded */
    uint64_t used_ms;
};

struct client_memory {
    bool is_near; /* the total was near its limit at the end of the last event loop iteration */
    size_t iteration_bytes; /* of the large HTTP bodies that this iteration has served */
    uint64_t checked_ms;    /* when stalled clients were last looked for */
    uint64_t measured_ms;   /* when the sockets' memory in the kernel was last measured */
    bool measures;          /* some of them must be measured again */
    struct shared_body bodies[SHARED_BODIES];
    size_t body_bytes; /* of their values */
    uv_timer_t
        timer; /* wakes the loop while `is_near`, or while there is something to check again */
    struct log_gate log_gate, pause_gate; /* for closed clients, and for paused ones */
};

/* ---- client_memory.c ---- */

void client_memory_open(struct server *server);
void client_memory_close(struct server *server);
/* Closes clients if their memory is needed. Call it after each event loop iteration, and never from
 * within the host. */
void client_memory_poll(struct server *server);

size_t client_memory_used(const struct server *server); /* returns the bytes of all clients */
/* Returns how many bytes of waiting requests, or of unsent responses, a connection may have and
 * still be read. That is its limit, or much less while the total is near its own. */
size_t client_memory_pause_bytes(const struct server *server);
/* Logs a warning if the connection's unsent responses exceed its limit. A client that sends a whole
 * pipeline before it reads would otherwise hang without any explanation. */
void client_memory_log_pause(const struct connection *connection);
/* Reports how many bytes the protocol keeps for the connection, besides the stream's buffers. With
 * `awaits_input`, the connection counts as stalled if the client sends nothing. */
void client_memory_keep(struct connection *connection, size_t bytes, bool awaits_input);

/* Checks the limit of the connection's user or anonymous address. Fails with OVERLOADED. */
enum error_code client_memory_check_user(struct connection *connection, struct error *error);
/* Checks that a request may be read on after `arrived` bytes of it. Fails with OVERLOADED, and the
 * caller must then send the error. It must close a connection with a partial request. */
enum error_code client_memory_check_request(struct connection *connection, size_t arrived,
                                            struct error *error);
/* Checks that the system has the memory to send this result of a query. Fails with OVERLOADED. */
enum error_code client_memory_check_free(struct slice result, struct error *error);
/* Returns the reply to a query, or an OVERLOADED from server_error if the reply is large and one of
 * the three limits or the free memory is exceeded. It may be called from within the host. */
const struct reply *client_memory_check_result(struct connection *connection,
                                               const struct reply *reply);
/* Checks that a JSON body can be decoded quickly, and within half of the memory for clients. Fails
 * with TOO_LARGE. */
enum error_code client_memory_check_json(const struct server *server, struct slice json,
                                         struct error *error);

/* ---- bodies.c ---- */

/* Returns a large body in this format, as bytes that all connections with an equal body share.
 * The result is borrowed until the next call. Returns null if the body is small, or cannot be
 * encoded. */
struct net_shared *bodies_share(struct server *server, enum body_format format, struct slice value);
/* Appends the bytes to the connection's output. Large ones are shared. */
void bodies_send(struct connection *connection, struct slice bytes);
/* Forgets the bodies that were last used before this time. Returns true if others remain. */
bool bodies_forget(struct server *server, uint64_t before_ms);

#endif
