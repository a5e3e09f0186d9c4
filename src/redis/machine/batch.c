/* Writes, reads and runs batches. batch.h has their format. */
#include "redis/machine/batch.h"

#include "redis/machine/data.h"
#include "script/fsm/calls/calls.h"

/* A batch ends after a call that reaches one of these limits, or MACHINE_REPLY_EXTRA_BYTES.
 * Changing one changes the outcome of entries. Releases of Lua may count steps differently, so an
 * ordinary batch must reach BATCH_READS first. */
#define BATCH_READS 50000
#define BATCH_STEPS 10000000
#define BATCH_CALLS 8192

#define STRING_HEAD 5 /* the size of msgpack's longest header for a binary string */

/* ---- the format ---- */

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

/* ---- running a batch ---- */

static bool read_call(struct mp_reader *reader, struct fsm_call *call, bool *query)
{
    uint32_t count;
    bool valid = mp_read_array(reader, &count) && count >= 4 && count <= 6 &&
                 mp_read_string(reader, &call->name) && mp_read_boolean(reader, query) &&
                 mp_read_integer(reader, &call->database) && mp_skip(reader, &call->arguments);
    for (; valid && count > 4; count--) {
        struct mp_reader next = *reader;
        valid = mp_skip(reader,
                        mp_read_string(&next, &(struct slice){0}) ? &call->caller : &call->denied);
    }
    return valid;
}

/* Replaces the reply of a call that has run out of steps by BUSY, Redis' code for a script that
 * does not end. */
static enum error_code write_busy(struct fsm *fsm, struct buffer *reply, size_t reply_start)
{
    char text[FSM_MESSAGE_MAX];
    reply->size = reply_start;
    struct mp_map map = mp_map_begin(reply);
    mp_put_text(&map, "code", "BUSY");
    mp_put_text(&map, "message", fsm_failure_text(fsm, text));
    return ERROR_REJECTED;
}

/* Runs the calls from `at` on. After TIMEOUT, `at` names the call that was interrupted. */
static enum error_code run_calls(struct fsm *fsm, struct slice body, uint32_t count, bool writes,
                                 struct batch_progress *at, struct buffer *reply)
{
    struct mp_reader reader = mp_reader_of(slice_from(body, at->body_at));
    fsm->reads = at->reads;
    fsm->random = at->random;
    for (; at->call < count && at->call <= BATCH_CALLS; at->call++) {
        struct fsm_call call = {.fsm = fsm, .reply = reply, .has_database = true};
        bool query;
        at->body_at = (size_t)(reader.at - body.data);
        at->reads = fsm->reads;
        at->random = fsm->random;
        if (!read_call(&reader, &call, &query) || !(query || writes)) break;
        buffer_append_byte(reply, 0);
        size_t reply_start = reply->size;
        enum error_code code =
            query ? fsm_call_query(&call) : fsm_call_command(&call, state_bytes(fsm->state));
        if (code == ERROR_TIMEOUT) reply->size = reply_start - 1;
        if (code == ERROR_INTERNAL || code == ERROR_TIMEOUT) return code;
        if (code == ERROR_COMMAND_FAILED && fsm->budget.stop == BUDGET_STEPS)
            code = write_busy(fsm, reply, reply_start);
        reply->data[reply_start - 1] = (uint8_t)code;
        at->steps += fsm->budget.steps_max - (uint64_t)fsm->budget.steps_left;
        if (fsm->budget.stop != BUDGET_RUNS || fsm->reads >= BATCH_READS ||
            at->steps >= BATCH_STEPS || reply->size - at->reply_at >= MACHINE_REPLY_EXTRA_BYTES)
            break;
    }
    size_t size = reply->size - at->reply_at - STRING_HEAD;
    put_u32(reply->data + at->reply_at + 1, __builtin_bswap32((uint32_t)size));
    return ERROR_OK;
}

/* The commands before an interrupted one are committed, so a batch that writes continues where it
 * was. */
enum error_code batch_run(struct fsm *fsm, struct slice body, bool writes, struct buffer *reply)
{
    struct mp_reader reader = mp_reader_of(body);
    uint64_t seed;
    uint32_t count;
    bool valid = mp_read_array(&reader, &count) && mp_skip(&reader, NULL) &&
                 mp_read_array(&reader, &count) && count > 0 && mp_read_u64(&reader, &seed);
    if (!valid) {
        reply_write_error(reply, ERROR_BAD_REQUEST, "a batch is the array [seed, call, call ...]");
        return ERROR_BAD_REQUEST;
    }
    struct batch_progress *at = &fsm->extension->batch;
    if (!at->is_postponed) {
        *at = (struct batch_progress){
            .call = 1, .body_at = (size_t)(reader.at - body.data), .reply_at = reply->size};
        random_init(&at->random, fsm->entry.seed ^ seed);
        buffer_append(reply, (uint8_t[STRING_HEAD]){0xc6}, STRING_HEAD);
    }
    enum error_code code = run_calls(fsm, body, count, writes, at, reply);
    at->is_postponed = code == ERROR_TIMEOUT && writes;
    if (code == ERROR_TIMEOUT && !writes) reply->size = at->reply_at;
    return code;
}
