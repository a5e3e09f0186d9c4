/*
 * A batch: many calls of the app as one command or query. The Redis door (node/redis.h) sends them, so that its clients
 * share one entry and one reply. These bytes are in logs, so they are frozen.
 *
 *   the body     [BATCH_NAME, [seed, call, call ...]]
 *   a call       [name, is it a query?, database, arguments]
 *   the result   a binary string; for each call that has run, a byte with its error code, then its reply
 *
 * Each call has its own transaction and budget. A batch ends early when it has done much work or has a large result.
 * The calls that are left were not done. A batch that is sent as a query cannot have commands.
 */
#ifndef MOONCLAVE_BASE_BATCH_H
#define MOONCLAVE_BASE_BATCH_H

#include "base/buffer.h"

#define BATCH_NAME  "$redis"
#define BATCH_LEVEL 4 /* the script_level from which there are batches */

static inline bool batch_is(struct slice body)
{
    static const char head[] = "\x92\xa6" BATCH_NAME;
    return body.size >= sizeof head && memcmp(body.data, head, sizeof head - 1) == 0;
}

#endif
