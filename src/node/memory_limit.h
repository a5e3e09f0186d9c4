/* How much memory this process may use. */
#ifndef MOONCLAVE_NODE_MEMORY_LIMIT_H
#define MOONCLAVE_NODE_MEMORY_LIMIT_H

#include <stdint.h>

/* The machine's memory, or the limit of a control group (a container, a systemd unit with
 * MemoryMax) if that is lower. In bytes; 0: unknown. `root` is put before the paths of /proc and
 * /sys: "" except in specs. */
uint64_t memory_limit_bytes(const char *root);

#endif
