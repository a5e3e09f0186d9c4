/*
 * A batch: many calls of the app as one command or query. The Redis port (redis/port/redis.h)
 * sends them, so that its clients share one entry and one reply. These bytes are in logs, so they
 * are frozen.
 *
 *   the body     [BATCH_NAME, [seed, call, call ...]]
 *   a call       [name, is it a query?, database, arguments], then perhaps {NAME: true} for
 *                ctx.denied, and then perhaps the string for ctx.caller
 *   the result   a binary string; for each call that has run, a byte with its error code, then its
 *                reply
 *
 * Each call has its own transaction and budget. A batch ends early when it has done much work or
 * has a large result. The remaining calls are then not executed. A batch that is sent as a query
 * cannot have commands.
 */
#ifndef MOONCLAVE_REDIS_MACHINE_BATCH_H
#define MOONCLAVE_REDIS_MACHINE_BATCH_H

#include "base/msgpack/mp.h"
#include "protocol/request.h"

#define BATCH_NAME "$redis"

static inline bool batch_is(struct slice body)
{
    static const char head[] = "\x92\xa6" BATCH_NAME;
    return body.size >= sizeof head && memcmp(body.data, head, sizeof head - 1) == 0;
}

/* Writes the start of a batch. The caller appends `calls` calls. */
void batch_begin(struct buffer *body, uint64_t seed, uint32_t calls);
/* Returns a cursor over the replies in a batch's result. batch_next_reply returns false after the
 * last one. */
struct mp_reader batch_replies(struct slice result);
bool batch_next_reply(struct mp_reader *replies, struct reply *reply);

struct fsm;
/* Runs the calls of a batch, and appends the result. Commands need `writes`. The errors are those
 * of the machine's `apply`. */
enum error_code batch_run(struct fsm *fsm, struct slice body, bool writes, struct buffer *reply);

#endif
