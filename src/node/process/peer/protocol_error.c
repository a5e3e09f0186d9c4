/*
 * Remembers the last connection that was closed because another node broke the protocol, for the
 * health report. That node connects again at once, so nothing else shows that its frames are lost.
 */
#include "node/process/peer/peers.h"

#define REPORTED_MS 60000

void peers_note_protocol_error(struct node *node, const struct raft_id *id,
                               const struct error *error)
{
    error_set(&node->peers->protocol_error, error->code, "%s: %s", id->text, error->text);
    node->peers->protocol_error_until_ms = net_loop_ms(node->net) + REPORTED_MS;
}

const char *peers_protocol_error(const struct node *node)
{
    const struct peers *peers = node->peers;
    bool recent = peers != NULL && net_loop_ms(node->net) < peers->protocol_error_until_ms;
    return recent ? peers->protocol_error.text : NULL;
}
