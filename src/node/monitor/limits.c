/* How much of each limit this node uses (base/limits.h). */
#include "node/monitor/monitor.h"

struct limits node_limits(const struct node *node)
{
    struct limits limits = {0};
    host_limits(node->host, &limits);
    server_limits(node->server, &limits);
    workers_limits(node->workers, &limits);
    return limits;
}
