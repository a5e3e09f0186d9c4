/*
 * The timer and the limit for connections on which the other node has stopped answering. peers.h
 * describes the protocol.
 *
 * Silence is measured by counting checks, and not with the clock. A node that was paused, or whose
 * event loop was blocked, therefore reads its input before it gives up on a connection.
 */
#include "node/process/peer/peers.h"

/* The interval is fixed, because the other node relies on it and may have different settings. */
#define CHECK_INTERVAL_MS 2000
#define LIMIT_TIMEOUTS    7 /* the limit of silence, in election timeouts */
#define LIMIT_MS_MIN      7000

static void check(uv_timer_t *timer)
{
    struct peers *peers = timer->data;
    incoming_check_silence(peers->node);
    outgoing_check_silence(peers->node);
}

void silence_start_checks(struct peers *peers)
{
    uv_timer_init(&peers->node->loop, &peers->silence_timer);
    peers->silence_timer.data = peers;
    uv_timer_start(&peers->silence_timer, check, CHECK_INTERVAL_MS, CHECK_INTERVAL_MS);
}

bool silence_is_too_long(const struct node *node, struct silence *silence)
{
    uint64_t limit_ms = LIMIT_TIMEOUTS * node->options->settings.election_timeout_ms;
    if (limit_ms < LIMIT_MS_MIN) limit_ms = LIMIT_MS_MIN;
    if (silence->ms >= limit_ms) return true;
    silence->ms += CHECK_INTERVAL_MS;
    return false;
}

void silence_write_alive(struct net_stream *stream)
{
    wire_encode(&(struct wire_frame){.type = WIRE_ALIVE}, net_stream_output(stream));
}
