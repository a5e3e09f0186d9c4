/* Calls that are deferred to the end of the event loop iteration, and the rate limit on repeated
 * log lines. See net.h. */
#include "node/net/internal.h"

#include "base/hash.h"
#include "base/log.h"

#include <string.h>

#define LOG_GATE_MS  1000
#define LOG_AGAIN_MS 60000

void net_defer(struct net *net, struct deferred *deferred)
{
    if (deferred->list != NULL) return;
    deferred->list = &net->deferred;
    TAILQ_INSERT_TAIL(&net->deferred, deferred, link);
    net_request_iteration(net);
}

void net_cancel_deferred(struct deferred *deferred)
{
    if (deferred->list != NULL) TAILQ_REMOVE(deferred->list, deferred, link);
    deferred->list = NULL;
}

bool net_has_deferred(const struct net *net)
{
    return !TAILQ_EMPTY(&net->deferred);
}

/* Takes one call at a time from the list, because each may cancel others. */
bool net_run_deferred(struct net *net)
{
    struct deferred boundary = {.list = &net->deferred};
    if (TAILQ_EMPTY(&net->deferred)) return false;
    TAILQ_INSERT_TAIL(&net->deferred, &boundary, link);
    for (;;) {
        struct deferred *deferred = TAILQ_FIRST(&net->deferred);
        net_cancel_deferred(deferred);
        if (deferred == &boundary) return true;
        deferred->run(deferred->context);
    }
}

bool net_may_log(const struct net *net, struct log_gate *gate, const char *text)
{
    uint64_t now = net_loop_ms(net), hash = text != NULL ? hash_bytes(text, strlen(text)) : 0;
    if (text != NULL && gate->last_hash == hash && now < gate->last_ms + LOG_AGAIN_MS) return false;
    if (now < gate->next_ms) {
        gate->held_back++;
        return false;
    }
    if (gate->held_back > 0)
        log_write(LOG_LEVEL_WARN, "node", "%u lines like the next one were left out",
                  gate->held_back);
    *gate = (struct log_gate){.next_ms = now + LOG_GATE_MS, .last_hash = hash, .last_ms = now};
    return true;
}
