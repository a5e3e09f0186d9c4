/* Error messages for an app's visitors, which name no setting, tool or node. */
#ifndef MOONCLAVE_NODE_SCRIPT_API_PLAIN_MESSAGE_H
#define MOONCLAVE_NODE_SCRIPT_API_PLAIN_MESSAGE_H

/* Returns a constant message that fits the node's errors with this status, or null. It warns of
 * an unknown outcome, unless the request is known to have only read. */
const char *api_plain_message(int status, bool is_read);

#endif
