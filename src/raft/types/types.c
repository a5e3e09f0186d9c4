/* The functions of types.h: ids, and the table of messages' fields. */
#include "raft/types/types.h"

#include <assert.h>

/* The bytes after the text are zero too, so that ids may be hashed and compared as memory. */
struct raft_id raft_id_of(const char *text)
{
    assert(*text == 0 || id_valid(text));
    struct raft_id id = {{0}};
    memcpy(id.text, text, strlen(text));
    return id;
}

/* ---- messages ---- */

#define MESSAGE_FIELD(message, field) \
    { \
        .name = #field, FIELD_PLAIN(struct raft_message, message.field) \
    }
#define ENVELOPE \
    {.name = "from", FIELD_AT(struct raft_message, from.text), .kind = FIELD_ID}, \
        {.name = "to", FIELD_AT(struct raft_message, to.text), .kind = FIELD_ID}, \
    { \
        .name = "term", FIELD_PLAIN(struct raft_message, term) \
    }

static const struct field message_fields[][19] =
    {
        [RAFT_REQUEST_VOTE] =
            {
                ENVELOPE,
                MESSAGE_FIELD(request_vote, pre),
                MESSAGE_FIELD(request_vote, transfer),
                MESSAGE_FIELD(request_vote, last_index),
                MESSAGE_FIELD(request_vote, last_term),
                MESSAGE_FIELD(request_vote, fitness),
            },
        [RAFT_VOTE] =
            {
                ENVELOPE,
                MESSAGE_FIELD(vote, pre),
                MESSAGE_FIELD(vote, granted),
                MESSAGE_FIELD(vote, unsure),
                MESSAGE_FIELD(vote, configuration_index),
            },
        [RAFT_APPEND] =
            {
                ENVELOPE,
                MESSAGE_FIELD(append, prev_index),
                MESSAGE_FIELD(append, prev_term),
                MESSAGE_FIELD(append, commit),
                MESSAGE_FIELD(append, round),
                MESSAGE_FIELD(append, state_index),
                MESSAGE_FIELD(append, state_chain),
                MESSAGE_FIELD(append, clock_ms),
                {.name = "entries", .kind = FIELD_PART},
            },
        [RAFT_APPEND_RESULT] =
            {
                ENVELOPE,
                MESSAGE_FIELD(append_result, success),
                MESSAGE_FIELD(append_result, prev_index),
                MESSAGE_FIELD(append_result, match),
                MESSAGE_FIELD(append_result, last_index),
                MESSAGE_FIELD(append_result, conflict_term),
                MESSAGE_FIELD(append_result, conflict_index),
                MESSAGE_FIELD(append_result, round),
                MESSAGE_FIELD(append_result, state_index),
                MESSAGE_FIELD(append_result, state_chain),
                MESSAGE_FIELD(append_result, apply_window),
                MESSAGE_FIELD(append_result, promise_us),
                MESSAGE_FIELD(append_result, clock_ms),
                MESSAGE_FIELD(append_result, eager),
                MESSAGE_FIELD(append_result, fitness),
                MESSAGE_FIELD(append_result, longest_write_us),
            },
        [RAFT_TIMEOUT_NOW] = {ENVELOPE},
        [RAFT_INSTALL_SNAPSHOT] =
            {
                ENVELOPE,
                MESSAGE_FIELD(install_snapshot, attempt),
                MESSAGE_FIELD(install_snapshot, offset),
                MESSAGE_FIELD(install_snapshot, checksum),
                MESSAGE_FIELD(install_snapshot, last),
                {.name = "meta", .kind = FIELD_PART},
                {.name = "chunk",
                 FIELD_AT(struct raft_message, install_snapshot.chunk.bytes),
                 .kind = FIELD_REST},
            },
        [RAFT_SNAPSHOT_RESULT] =
            {
                ENVELOPE,
                MESSAGE_FIELD(snapshot_result, index),
                {.name = "snapshot_term", FIELD_PLAIN(struct raft_message, snapshot_result.term)},
                MESSAGE_FIELD(snapshot_result, attempt),
                {.name = "status",
                 FIELD_PLAIN(struct raft_message, snapshot_result.status),
                 .max = RAFT_SNAPSHOT_REJECTED},
                MESSAGE_FIELD(snapshot_result, offset),
                MESSAGE_FIELD(snapshot_result, match),
            },
        [RAFT_READ_INDEX] =
            {
                ENVELOPE,
                MESSAGE_FIELD(read_index, identity),
                MESSAGE_FIELD(read_index, lease),
                MESSAGE_FIELD(read_index, last_index),
            },
        [RAFT_READ_INDEX_RESULT] =
            {
                ENVELOPE,
                MESSAGE_FIELD(read_index_result, identity),
                MESSAGE_FIELD(read_index_result, success),
                MESSAGE_FIELD(read_index_result, index),
                MESSAGE_FIELD(read_index_result, time_ms),
            },
        [RAFT_RECEIVING] = {ENVELOPE},
};
#define MESSAGE_TYPES (sizeof message_fields / sizeof *message_fields)

const struct field *raft_message_fields(unsigned type)
{
    return type < MESSAGE_TYPES && message_fields[type]->name != NULL ? message_fields[type] : NULL;
}

const char *raft_fitness_name(enum raft_fitness fitness)
{
    switch (fitness) {
    case RAFT_FIT: return "fit";
#define X(name, number, text) \
    case RAFT_UNFIT_##name: return text;
        RAFT_FITNESS_TABLE(X)
#undef X
    }
    return "unfit";
}

const char *raft_message_name(unsigned type)
{
    static const char *const names[MESSAGE_TYPES] = {
#define X(name, number, text) [number] = text,
        RAFT_MESSAGE_TABLE(X)
#undef X
    };
    return type < MESSAGE_TYPES ? names[type] : NULL;
}
