/*
 * The leader checks the arguments of a command before it proposes the command, and the check
 * unpacks them into Lua. But it never looks into a value of the type "any", such as the body of a
 * job, which is often nearly all of the arguments. This file leaves such values out of a copy.
 *
 * Only the leader's check uses that copy, so no outcome depends on it.
 */
#include "replicated/fsm/calls/calls.h"

#include "base/msgpack/mp.h"

#define ABRIDGED_BYTES_MIN 512 /* Smaller arguments are not worth a copy. */

static bool has_any(const struct type_rule *rule);
static bool copy_value(struct mp_reader *reader, const struct type_rule *rule, unsigned levels,
                       struct buffer *out);

struct slice fsm_abridge_arguments(struct fsm *fsm, const struct type_rule *rule,
                                   struct slice arguments)
{
    if (arguments.size < ABRIDGED_BYTES_MIN || !has_any(rule)) return arguments;

    struct mp_reader reader = mp_reader_of(arguments);
    buffer_clear(&fsm->scratch);
    const bool is_copied =
        copy_value(&reader, rule, value_depth_at(fsm->budget.level), &fsm->scratch);
    return is_copied && mp_at_end(&reader) ? buffer_slice(&fsm->scratch) : arguments;
}

static bool has_any(const struct type_rule *rule)
{
    bool found = rule->kind == TYPE_ANY;
    for (uint64_t i = 0; i < rule->count && !found; i++)
        found = has_any(&rule->inner[i]);
    return found;
}

static bool read_key(struct mp_reader *reader, struct mp_item *key)
{
    return mp_read(reader, key) && (key->type == MP_STRING || key->type == MP_INTEGER);
}

/* Skips a value. Returns false if it cannot be unpacked into at most `levels` levels of tables. */
static bool skip_value(struct mp_reader *reader, unsigned levels)
{
    struct mp_item head, key;
    if (!mp_read(reader, &head)) return false;
    if (head.type != MP_ARRAY && head.type != MP_MAP) return true;
    if (levels == 0) return false;

    for (uint32_t i = 0; i < head.count; i++) {
        if (head.type == MP_MAP && !read_key(reader, &key)) return false;
        if (!skip_value(reader, levels - 1)) return false;
    }
    return true;
}

/* Returns the rule for an element of a table, or null if the check ignores its value. The `key` is
 * null in an array. */
static const struct type_rule *rule_of_element(const struct type_rule *rule,
                                               const struct mp_item *key)
{
    if (rule->kind == TYPE_LIST || rule->kind == TYPE_MAP) return rule->inner;
    if (rule->kind != TYPE_RECORD || !key || key->type != MP_STRING) return NULL;
    for (uint64_t i = 0; i < rule->count; i++) {
        if (slice_equal(rule->inner[i].name, key->string)) return &rule->inner[i];
    }
    return NULL;
}

static void copy_since(const uint8_t *start, const struct mp_reader *reader, struct buffer *out)
{
    buffer_append(out, start, (size_t)(reader->at - start));
}

/* Copies a value, with `true` in place of each table or string that the check ignores. Returns
 * false as skip_value does. */
static bool copy_value(struct mp_reader *reader, const struct type_rule *rule, unsigned levels,
                       struct buffer *out)
{
    const struct mp_reader before = *reader;
    struct mp_item head, key;
    if (!mp_read(reader, &head)) return false;
    const bool is_map = head.type == MP_MAP, is_table = is_map || head.type == MP_ARRAY;

    if ((is_table || head.type == MP_STRING) && (!rule || rule->kind == TYPE_ANY)) {
        mp_write_boolean(out, true);
        *reader = before;
        return skip_value(reader, levels);
    }

    copy_since(before.at, reader, out);
    if (!is_table) return true;
    if (levels == 0) return false;

    for (uint32_t i = 0; i < head.count; i++) {
        const uint8_t *start = reader->at;
        if (is_map && !read_key(reader, &key)) return false;
        copy_since(start, reader, out);
        if (!copy_value(reader, rule_of_element(rule, is_map ? &key : NULL), levels - 1, out))
            return false;
    }
    return true;
}
