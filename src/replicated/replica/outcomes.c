/* The results of a step that all types of entries share: effects, replies and failures. */
#include "replicated/replica/internal.h"

#include "raft/types/entry.h"
#include "replicated/request/request.h"

#include <stdarg.h>
#include <stdio.h>

struct replica_effect *effect_add(struct replica *replica, enum replica_effect_type type)
{
    assert(replica->effects.count < REPLICA_EFFECTS_MAX);
    struct replica_effect *effect = &replica->effects.list[replica->effects.count++];
    effect->type = type;
    return effect;
}

void replica_log(struct replica *replica, enum log_level level, const char *format, ...)
{
    char text[LOG_TEXT_MAX];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);
    struct replica_effect *effect = effect_add(replica, REPLICA_EFFECT_LOG);
    effect->log.level = level;
    effect->log.offset = replica->effects.texts.size;
    buffer_append(&replica->effects.texts, text, strlen(text) + 1);
}

/* ---- replies ---- */

enum error_code reply_number(struct replica *replica, const char *key, uint64_t number)
{
    struct mp_map map = mp_map_begin(&replica->reply);
    mp_put_u64(&map, key, number);
    return ERROR_OK;
}

enum error_code outcome_reject(struct replica *replica, enum error_code code, const char *format,
                               ...)
{
    char text[ERROR_TEXT_MAX];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);
    error_text_end(text);
    reply_write_error(&replica->reply, code, text);
    return code;
}

enum error_code outcome_reject_without_app(struct replica *replica, enum error_code code)
{
    return outcome_reject(replica, code, "%s", error_help(code));
}

/* ---- failures ---- */

enum error_code replica_fail(struct replica *replica, enum error_code code, const char *format, ...)
{
    char text[ERROR_TEXT_MAX];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);
    assert(code != ERROR_OK);
    return error_set(&replica->failure, code, "%s", text);
}

enum error_code outcome_fail_unknown(struct replica *replica)
{
    return replica_fail(
        replica, ERROR_VERSION,
        "entry %" PRIu64
        " is a %s of a kind that this program (moonclave %s) does not know: a newer one does",
        replica->entry.index, raft_entry_type_name(replica->entry.type), MOONCLAVE_VERSION);
}

/* Other nodes may have had enough memory to apply the entry, so this node cannot safely give any
 * reply. */
enum error_code replica_out_of_memory(raft_index index, struct error *error)
{
    return error_set(error, ERROR_INTERNAL,
                     "no memory for the state machine at index %" PRIu64
                     ": this node stops, nothing is lost: give the machine more memory or the "
                     "state machine less to do",
                     index);
}

enum error_code replica_check_level(const struct replica *replica, uint64_t level, const char *what,
                                    struct error *error)
{
    return level_check(level, replica->level_min, replica->level_max, what, error);
}
