/* How much memory this process may use, and how much of that is free. */
#ifndef MOONCLAVE_NODE_PROCESS_MEMORY_LIMIT_H
#define MOONCLAVE_NODE_PROCESS_MEMORY_LIMIT_H

#include <stdint.h>

/* Returns the machine's memory in bytes, or the limit of a control group (a container, or a systemd
 * unit with MemoryMax) if that is lower. Returns 0 if it is not known. `root` is a prefix for the
 * paths of /proc and /sys, and is "" except in specs. */
uint64_t memory_limit_bytes(const char *root);
/* Returns how many more bytes the machine and those groups can give before the kernel must kill a
 * process, or UINT64_MAX if that is not known. Cached files count as free. */
uint64_t memory_free_bytes(const char *root);

#endif
