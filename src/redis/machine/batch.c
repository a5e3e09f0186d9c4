/* The bytes of batches and of their results: see batch.h. */
#include "redis/machine/batch.h"

void batch_begin(struct buffer *body, uint64_t seed, uint32_t calls)
{
    mp_write_array(body, 2);
    mp_write_text(body, BATCH_NAME);
    mp_write_array(body, 1 + calls);
    mp_write_u64(body, seed);
}

struct mp_reader batch_replies(struct slice result)
{
    struct mp_reader reader = mp_reader_of(result);
    struct slice replies = {0};
    return mp_reader_of(mp_read_string(&reader, &replies) ? replies : (struct slice){0});
}

bool batch_next_reply(struct mp_reader *replies, struct reply *reply)
{
    return !mp_at_end(replies) && error_from_number(*replies->at++, &reply->code) &&
           mp_skip(replies, &reply->body);
}
