/*
 * Sockets on one libuv loop: streams that collect their output and send it once per turn,
 * listeners, and outgoing connections that reconnect by themselves.
 *
 * In a turn of the loop, all sockets with input are read, timers run, then `turn` is called once,
 * then every stream with output makes one write call. So many small messages to one peer become one
 * packet, and nothing waits longer than the turn: there is no timer.
 *
 * Bytes come in and go out in one function each (stream.c: stream_received, streams_flush), where
 * TLS is, too.
 *
 * A stream belongs to the code that received it, until net_stream_close or its `closed` event,
 * whichever comes first; its memory is freed later. Only net_wake may be called from other threads.
 * The process must ignore SIGPIPE.
 */
#ifndef MOONCLAVE_NET_NET_H
#define MOONCLAVE_NET_NET_H

#include "base/buffer.h"
#include "base/error.h"
#include "secure/tls.h"

#include <stdbool.h>
#include <stdint.h>
#include <sys/queue.h>
#include <uv.h>

struct net;
struct net_stream;
struct net_listener;
struct net_peer;

/* ---- the loop ---- */

struct net_hooks {
    void *context;
    /* The end of each turn, before the streams are flushed. true: call again at once, without
     * sleeping. */
    bool (*turn)(void *context);
    /* net_wake was called, once or many times, by any thread. May be null. */
    void (*woken)(void *context);
    bool lean; /* for a load generator: how long turns take is not measured */
};

struct net *net_new(uv_loop_t *loop, const struct net_hooks *hooks);
/* Closes the loop's own handles. Everything created from it must have been closed or told to
 * finish. */
void net_close(struct net *net);
/* After net_close: runs the loop until it is empty. Finishing streams send their remaining
 * output. */
void net_drain(struct net *net);
void net_free(struct net *net);

/* How many files and sockets this process may open. Raises the soft limit to the hard one. */
size_t net_descriptors(void);
void net_free_data(uv_handle_t *handle);     /* for uv_close: frees the memory at handle->data */
void net_wake(void *net);                    /* any thread may call it, to have `woken` called */
void net_request_turn(struct net *net);      /* the next turn follows without sleeping */
uint64_t net_now_us(void);                   /* monotonic, always fresh */
uint64_t net_wall_ms(void);                  /* since 1970, never 0 */
uint64_t net_turn_ms(const struct net *net); /* monotonic, as of the start of this turn: cheap */

/* A call that waits for the end of the turn. It is embedded in its owner. */
struct deferred {
    TAILQ_ENTRY(deferred) link;
    void (*run)(void *context);
    void *context;
    bool listed;
};

/* does nothing if the call is listed already */
void net_defer(struct net *net, struct deferred *deferred);
/* call it before the owner is freed */
void net_cancel_deferred(struct net *net, struct deferred *deferred);
bool net_has_deferred(const struct net *net);
/* For the `turn` hook. Runs the calls that are listed now, but not those that they add. False:
 * there were none. */
bool net_run_deferred(struct net *net);

/* Limits a log line that any client can trigger. Initially zero. */
struct log_gate {
    uint64_t next_ms;
    unsigned held_back;
    uint64_t last_hash, last_ms; /* of the last text that was written */
};

/* May the line be written now? Allows one a second. If `text` is not null, the same text is allowed
 * once a minute, unless another one came in between. */
bool net_may_log(const struct net *net, struct log_gate *gate, const char *text);

/* Counters since the start. */
struct net_counters {
    uint64_t turns;       /* ends of turns */
    uint64_t turn_us_max; /* the longest of the last ten to twenty seconds, without its sleep */
    uint64_t reads, read_bytes;   /* read events that brought bytes */
    uint64_t writes, write_bytes; /* write calls */
    uint64_t writes_per_turn_max; /* the most write calls that one stream made within one turn */
    uint64_t streams;             /* open now */
    uint64_t accepts_failed;      /* mostly for lack of descriptors */
};
struct net_counters net_counters(const struct net *net);

/* ---- streams ---- */

struct net_stream_events {
    /* Bytes have arrived. Read them with net_stream_input; remove complete messages with
     * net_stream_consume. */
    void (*received)(void *context);
    /* The other side will send no more, but may still listen. Null: the stream is closed, as if by
     * `closed`. */
    void (*ended)(void *context);
    /* Everything queued has gone to the system: once after each net_stream_want_drained. May be
     * null. */
    void (*drained)(void *context);
    /* The connection broke. The stream no longer belongs to the owner. Never called after
     * net_stream_close. */
    void (*closed)(void *context, const char *why);
};

/* takes one end of a socket pair; bind it now */
struct net_stream *net_stream_open(struct net *net, int socket);
void net_stream_bind(struct net_stream *stream, const struct net_stream_events *events,
                     void *context);

/* Switches the stream to TLS, including input that is not yet consumed. Takes ownership of `tls`.
 * If the other side fails to authenticate, `closed` says why. */
void net_stream_secure(struct net_stream *stream, struct tls *tls);
/* The credential that the other side authenticated with; null: none. */
const struct credential *net_stream_credential(const struct net_stream *stream);
/* TLS has failed: the other side has a different secret, or speaks a different protocol. */
bool net_stream_tls_failed(const struct net_stream *stream);

/* Unconsumed input; valid until it is consumed or the loop continues. */
struct slice net_stream_input(const struct net_stream *stream);
void net_stream_consume(struct net_stream *stream, size_t size);
/* Stops reading, which slows the sender down. */
void net_stream_pause(struct net_stream *stream);
/* Both are idempotent. Resuming does not call `received` for input that has already arrived. */
void net_stream_resume(struct net_stream *stream);

/* Returns the buffer to append output to. It is sent at the end of the turn. Do not keep the
 * pointer. */
struct buffer *net_stream_output(struct net_stream *stream);
void net_stream_want_drained(struct net_stream *stream);   /* asks for one `drained` event */
size_t net_stream_queued(const struct net_stream *stream); /* bytes not yet given to the system */
/* Returns the net_turn_ms at which bytes were last sent or received. */
uint64_t net_stream_active_ms(const struct net_stream *stream);
/* Returns the address of the other side, such as "127.0.0.1:41234". */
const char *net_stream_name(const struct net_stream *stream);

/* Has the other side closed both directions? Detectable on a unix socket; over TCP only after a
 * reset. For streams that are `ended`. Makes a system call. */
bool net_stream_hung_up(const struct net_stream *stream);

/* Data that the other side does not acknowledge for this long breaks the stream, instead of waiting
 * for the system's many minutes: after a healed partition a new connection is faster than an old
 * one's retransmissions. */
void net_stream_set_ack_timeout(struct net_stream *stream, unsigned ms);

/* Closes at once and drops unsent output; null is allowed. */
void net_stream_close(struct net_stream *stream);
/* Sends what is queued, then closes. The owner gets no more events. */
void net_stream_finish(struct net_stream *stream);
/* closes the stream that has been finishing for the longest time, if any */
void net_shed(struct net *net);

/* ---- output that many streams share ---- */

struct net_shared;

/* Takes the memory of `bytes`, and leaves that buffer empty. The caller gets one reference. */
struct net_shared *net_shared_new(struct net *net, struct buffer *bytes);
struct slice net_shared_bytes(const struct net_shared *shared);
void net_shared_unref(struct net_shared *shared); /* null is allowed */
/* Appends the bytes to the stream's output without copying them. The stream keeps a reference until
 * they are sent. */
void net_stream_send_shared(struct net_stream *stream, struct net_shared *shared);

/* ---- the memory of streams ---- */

enum net_tracking {
    NET_UNTRACKED, /* the default: the stream's owner bounds its memory */
    NET_COUNTED,   /* the stream's memory counts in net_held_bytes */
    NET_CLIENT,    /* it counts, and net_reclaim may close the stream */
};

/* net_account_bytes and net_reclaim ignore a stream that holds fewer bytes than this. */
#define NET_HOLDER_BYTES 4096

void net_stream_track(struct net_stream *stream, enum net_tracking tracking);
/* Adds to the bytes that the owner holds for this stream outside its buffers, or subtracts from
 * them. Does nothing if the stream is null. */
void net_stream_charge(struct net_stream *stream, int64_t bytes);
/* Says whether the owner is waiting for the other side to send more. Otherwise the stream counts as
 * stalled only if the other side does not read its output. */
void net_stream_await_input(struct net_stream *stream, bool awaits);
/* Groups streams for net_account_bytes, by any number. The account is initially 0. */
void net_stream_set_account(struct net_stream *stream, uint64_t account);
/* Makes the stream keep even its large buffers for the next messages, until net_stream_trim. */
void net_stream_keep_buffers(struct net_stream *stream);
/* Frees the empty buffers that the stream keeps for later use. */
void net_stream_trim(struct net_stream *stream);
/* Returns the memory of all tracked streams, with their charges. Shared output counts once. */
size_t net_held_bytes(struct net *net);
/* Returns the memory of the clients' streams of one account. It walks over all streams that hold
 * NET_HOLDER_BYTES. */
size_t net_account_bytes(const struct net *net, uint64_t account);
/* Closes the streams of clients, also finishing ones, that have stalled for `stalled_ms` or hold
 * more than `bytes_max`. Calls their `closed` events, and returns their number. */
size_t net_reclaim(struct net *net, uint64_t stalled_ms, size_t bytes_max);

/* ---- listeners ---- */

/* The callee owns the stream and must bind it now. */
typedef void (*net_accept)(void *context, struct net_stream *stream);

/* If `host` is a name, listens on all its addresses that this machine has. UNAVAILABLE with a text
 * (in use, not local, no such host). */
enum error_code net_listen(struct net *net, const char *host, uint16_t port, net_accept accept,
                           void *context, struct net_listener **listener, struct error *error);
/* Listens on a unix socket at `path`, which only its owner may use (mode 0600). Replaces an
 * existing socket, so the caller must ensure that no other process listens there. The file stays
 * when the listener is closed. */
enum error_code net_listen_local(struct net *net, const char *path, net_accept accept,
                                 void *context, struct net_listener **listener,
                                 struct error *error);
void net_listener_close(struct net_listener *listener); /* null is allowed */

/* ---- outgoing connections ---- */

struct net_peer_events {
    /* Connected; the callee owns the stream. Call net_peer_lost when the stream is gone. */
    void (*connected)(void *context, struct net_stream *stream);
    /* An attempt failed; the next follows automatically. */
    void (*failed)(void *context, const char *why);
    /* The peer has been connected for a while without net_peer_confirm. Close the stream and call
     * net_peer_lost. */
    void (*silent)(void *context);
    /* After `failed`, if an address has refused the connection: no program listens there. May be
     * null. */
    void (*refused)(void *context);
};

/* Keeps trying, with exponential backoff and jitter; the name is resolved again at every attempt,
 * and each of its addresses tried. */
struct net_peer *net_peer_new(struct net *net, const char *host, uint16_t port, uint64_t seed,
                              const struct net_peer_events *events, void *context);
/* The stream is gone: reconnects, with growing backoff. */
void net_peer_lost(struct net_peer *peer);
/* The connection worked: resets the backoff, and the next attempt starts with this address. */
void net_peer_confirm(struct net_peer *peer);
/* The peer is known to be up: tries now instead of after the backoff. */
void net_peer_retry_now(struct net_peer *peer);
/* The peer has opened a connection from `ip`. If the peer is known by a name, `ip` is tried after
 * the addresses of the name, until an attempt fails: a resolver may remember an old address for
 * long. Other texts than IPs are ignored. */
void net_peer_seen(struct net_peer *peer, const char *ip);
/* Stops connecting, and frees the peer; null is allowed. A connected stream stays with its
 * owner. */
void net_peer_close(struct net_peer *peer);

#endif
