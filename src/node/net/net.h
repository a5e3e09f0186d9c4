/*
 * Sockets on one libuv loop: streams that collect their output and send it once per event loop
 * iteration, listeners, and outgoing connections that reconnect by themselves.
 *
 * In one iteration of the event loop, all sockets with input are read, timers run, the
 * `iteration_end` hook is called once, and then every stream with output makes one write call. Many
 * small messages to one peer therefore become one packet, without a timer and without waiting
 * beyond the end of the iteration.
 *
 * All input passes through stream_received and all output through streams_flush (stream.c). TLS is
 * applied in these two functions.
 *
 * Anybody may be at the other end of a stream that a TCP listener has accepted. Such streams take
 * turns (turns.c): together they get a few milliseconds of each iteration, and the rest of their
 * input, output and deferred calls wait. Their events may therefore come in a later iteration.
 *
 * A stream belongs to the code that received it, until net_stream_close or its `closed` event,
 * whichever comes first; its memory is freed later. Only net_wake may be called from other threads.
 * The process must ignore SIGPIPE.
 */
#ifndef MOONCLAVE_NODE_NET_NET_H
#define MOONCLAVE_NODE_NET_NET_H

#include "base/buffer.h"
#include "base/error.h"
#include "node/secure/tls.h"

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
    /* Called at the end of each iteration, before the streams are flushed. If it returns true, the
     * next iteration follows without sleeping. */
    bool (*iteration_end)(void *context);
    /* Called after any thread has called net_wake, once or many times. May be null. */
    void (*woken)(void *context);
    bool lean; /* do not measure the duration of iterations (for the load generator) */
};

struct net *net_new(uv_loop_t *loop, const struct net_hooks *hooks);
/* Closes the loop's own handles. Everything created from it must have been closed or told to
 * finish. */
void net_close(struct net *net);
/* After net_close: runs the loop until it is empty. Finishing streams send their remaining
 * output. */
void net_drain(struct net *net);
void net_free(struct net *net);

/* Raises the soft limit on open files to the hard limit, and returns how many files and sockets
 * this process may open. */
size_t net_descriptors(void);
void net_free_data(uv_handle_t *handle);     /* for uv_close: frees the memory at handle->data */
void net_wake(void *net);                    /* any thread may call it, to have `woken` called */
void net_request_iteration(struct net *net); /* the next iteration follows without sleeping */
uint64_t net_now_us(void);                   /* reads the monotonic clock */
uint64_t net_boot_us(void); /* the same, plus the time that the machine has slept */
uint64_t net_wall_ms(void); /* since 1970, never 0 */
uint64_t net_loop_ms(const struct net *net); /* monotonic, cached for this iteration */

/* A call that is deferred to the end of the iteration. The struct is embedded in its owner. */
struct deferred {
    TAILQ_ENTRY(deferred) link;
    void (*run)(void *context);
    void *context;
    struct deferred_list *list; /* in which it waits; null: it is not scheduled */
    uint64_t iteration;         /* in which it began to wait for a turn */
};

/* Schedules the call. Does nothing if it is already scheduled. */
void net_defer(struct net *net, struct deferred *deferred);
/* Unschedules the call. This must happen before its owner is freed. */
void net_cancel_deferred(struct deferred *deferred);
bool net_has_deferred(const struct net *net);
/* Runs the calls that are scheduled now, but not the calls that those schedule. Returns false if
 * there were none. Call it from the `iteration_end` hook. */
bool net_run_deferred(struct net *net);

/* Rate-limits a log line that any client can trigger. Zero-initialise it. */
struct log_gate {
    uint64_t next_ms;
    unsigned held_back;
    uint64_t last_hash, last_ms; /* of the last text that was written */
};

/* Returns true if the line may be written now, which is at most once a second. If `text` is not
 * null, the same text is allowed once a minute, unless another one came in between. */
bool net_may_log(const struct net *net, struct log_gate *gate, const char *text);

/* Counters since the start. */
struct net_counters {
    uint64_t iterations; /* event loop iterations */
    /* the longest iteration of the last 10 to 20 seconds, without sleep */
    uint64_t iteration_us_max;
    uint64_t reads, read_bytes;   /* read events that brought bytes */
    uint64_t writes, write_bytes; /* write calls */
    /* the most write calls that one stream made in one iteration */
    uint64_t writes_per_iteration_max;
    uint64_t streams;        /* open now */
    uint64_t accepts_failed; /* mostly for lack of descriptors */
};
struct net_counters net_counters(const struct net *net);

/* ---- streams ---- */

struct net_stream_events {
    /* Bytes have arrived. Read them with net_stream_input; remove complete messages with
     * net_stream_consume. */
    void (*received)(void *context);
    /* The other side will send no more, but may still receive. If this is null, the stream is
     * closed and `closed` is called instead. */
    void (*ended)(void *context);
    /* All queued output has been passed to the kernel. Called once after each
     * net_stream_want_drained. May be null. */
    void (*drained)(void *context);
    /* The connection broke. The stream no longer belongs to the owner. Never called after
     * net_stream_close. */
    void (*closed)(void *context, const char *why);
};

/* Makes a stream of one end of a socket pair, and takes ownership of the descriptor. The caller
 * must call net_stream_bind before the loop continues. */
struct net_stream *net_stream_open(struct net *net, int socket);
void net_stream_bind(struct net_stream *stream, const struct net_stream_events *events,
                     void *context);

/* Switches the stream to TLS, including input that is not yet consumed. Takes ownership of `tls`.
 * If the other side fails to authenticate, `closed` says why. */
void net_stream_secure(struct net_stream *stream, struct tls *tls);
/* Returns the credential that the other side authenticated with, or null. */
const struct credential *net_stream_credential(const struct net_stream *stream);
/* Returns the stream's TLS, or null if it is not encrypted. */
const struct tls *net_stream_tls(const struct net_stream *stream);
/* Returns true if TLS has failed, because the other side has a different secret, or speaks a
 * different protocol. */
bool net_stream_tls_failed(const struct net_stream *stream);

/* Returns the unconsumed input, which is valid until it is consumed or the loop continues. */
struct slice net_stream_input(const struct net_stream *stream);
void net_stream_consume(struct net_stream *stream, size_t size);
/* Stops reading, which slows the sender down. */
void net_stream_pause(struct net_stream *stream);
/* Resumes reading. Pausing and resuming are idempotent. Resuming does not call `received` for input
 * that has already arrived. */
void net_stream_resume(struct net_stream *stream);

/* Returns the buffer to append output to. It is sent at the end of the iteration. Do not keep the
 * pointer. */
struct buffer *net_stream_output(struct net_stream *stream);
void net_stream_want_drained(struct net_stream *stream);   /* asks for one `drained` event */
size_t net_stream_queued(const struct net_stream *stream); /* bytes not yet passed to the kernel */
/* Returns the net_loop_ms at which bytes were last sent or received. */
uint64_t net_stream_active_ms(const struct net_stream *stream);
/* Returns the address of the other side, such as "127.0.0.1:41234". */
const char *net_stream_name(const struct net_stream *stream);

/* Returns true if the other side of an `ended` stream has closed both directions. This is
 * detectable on a unix socket, but over TCP only after a reset. Makes a system call. */
bool net_stream_hung_up(const struct net_stream *stream);

/* Returns true if the kernel keeps retransmitting data, and has had no acknowledgement for `ms`.
 * Unlike TCP_USER_TIMEOUT, this does not count a receiver that is only slow to read, and has closed
 * its window. Makes a system call. */
bool net_stream_is_unacknowledged(const struct net_stream *stream, uint64_t ms);

/* Closes at once and drops unsent output; null is allowed. */
void net_stream_close(struct net_stream *stream);
/* Sends what is queued, then closes. The owner gets no more events. */
void net_stream_finish(struct net_stream *stream);
/* Closes the stream that has been finishing for the longest time, if there is one. */
void net_shed(struct net *net);

/* ---- turns ---- */

/* Says whether a stream that a TCP listener has accepted takes turns, as it does at first. Other
 * streams never do. */
void net_stream_take_turns(struct net_stream *stream, bool takes_turns);
/* Returns false if the stream's turn is over. An owner that has more work for it, such as pipelined
 * requests, must then continue in a call of net_stream_defer. */
bool net_stream_has_time(const struct net_stream *stream);
/* Works like net_defer, but the call waits for the stream's turn, if the stream takes turns. */
void net_stream_defer(struct net_stream *stream, struct deferred *deferred);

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
/* Limits the output that waits in the kernel. Output that is on its way is not limited. */
void net_stream_limit_unsent(struct net_stream *stream);
/* Says whether the socket's memory in the kernel counts as the stream's. */
void net_stream_count_kernel(struct net_stream *stream, bool counts);
/* Measures again the sockets that had memory, or are paused: the kernel does not report changes.
 * Returns true if there are any, and should then be called again soon. */
bool net_measure_kernel(struct net *net);
/* Makes net_stream_close reset the connection if the kernel has output that counts. Otherwise the
 * kernel would keep that output after the stream is gone. Does nothing if the stream is null. */
void net_stream_discard(struct net_stream *stream);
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
/* Returns the memory of all tracked streams, with their charges and their TLS. Shared output counts
 * once. */
size_t net_held_bytes(struct net *net);
/* Returns the memory of the clients' streams of one account. It walks over all streams that hold
 * NET_HOLDER_BYTES. */
size_t net_account_bytes(const struct net *net, uint64_t account);
/* Closes the streams of clients, also finishing ones, that have stalled for `stalled_ms` or hold
 * more than `bytes_max`. Calls their `closed` events, and returns their number. */
size_t net_reclaim(struct net *net, uint64_t stalled_ms, size_t bytes_max);
/* Works like net_reclaim, but closes the oldest unfinished TLS handshakes, until the others hold
 * about `bytes_max`. */
size_t net_reclaim_handshakes(struct net *net, size_t bytes_max);

/* ---- listeners ---- */

/* The callee owns the stream and must bind it now. */
typedef void (*net_accept)(void *context, struct net_stream *stream);

/* Listens on a TCP port. If `host` is a name, listens on all its addresses that this machine has.
 * Returns UNAVAILABLE, with a message, if the port is in use, the address is not local or the name
 * is unknown. */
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

/* Begins to connect to a peer, and keeps trying with exponential backoff and jitter. Every attempt
 * resolves the name again and tries each of its addresses. Free the result with net_peer_close. */
struct net_peer *net_peer_new(struct net *net, const char *host, uint16_t port, uint64_t seed,
                              const struct net_peer_events *events, void *context);
/* Reports that the stream is gone, and reconnects with growing backoff. */
void net_peer_lost(struct net_peer *peer);
/* Reports that the connection works. This resets the backoff, and the next attempt starts with this
 * address. */
void net_peer_confirm(struct net_peer *peer);
/* Tries to connect now instead of after the backoff. Call it when the peer is known to be up. */
void net_peer_retry_now(struct net_peer *peer);
/* Reports that the peer has opened a connection from `ip`. If the peer is known by a name, `ip` is
 * tried after the addresses of the name, until an attempt fails, because a resolver may cache an
 * old address for a long time. Does nothing if `ip` is not an IP address. */
void net_peer_seen(struct net_peer *peer, const char *ip);
/* Stops connecting, and frees the peer; null is allowed. A connected stream stays with its
 * owner. */
void net_peer_close(struct net_peer *peer);

#endif
