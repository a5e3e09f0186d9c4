/* The connections on which a node runs SELECTs. The host counts their caches in its memory. */
#ifndef MOONCLAVE_NODE_TABLES_CONTROL_READERS_H
#define MOONCLAVE_NODE_TABLES_CONTROL_READERS_H

#include "base/memory.h"

#define SELECT_READERS 4

/* The size of each reader's cache of pages. SQLite lets each sort use as much again. */
#define READER_CACHE_BYTES_MAX (16 << 20)
#define READER_CACHE_BYTES     memory_fraction(256, READER_CACHE_BYTES_MAX)

#endif
