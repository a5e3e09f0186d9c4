/*
 * Checks values against their declared types: the arguments and results of commands and queries,
 * and the requests and results of routes. lua/moonclave/sandbox/types.lua makes the rules from the
 * declarations, and describes their fields. This is replicated code.
 */
#ifndef MOONCLAVE_REPLICATED_VM_TYPE_RULES_H
#define MOONCLAVE_REPLICATED_VM_TYPE_RULES_H

#include "base/msgpack/mp.h"

#include <lua.h>

enum type_kind {
    TYPE_ANY,
    TYPE_BOOLEAN,
    TYPE_BYTES,
    TYPE_INTEGER,
    TYPE_LIST,
    TYPE_MAP,
    TYPE_NUMBER,
    TYPE_RECORD,
    TYPE_STRING,
};

/* An empty slice stands for an absent field. */
struct type_rule {
    enum type_kind kind;
    struct slice name, text, takes, place;
    struct slice initial, min, max, one_of; /* msgpack values; `initial` is the default */
    int64_t size_min, size_max;             /* `min` and `max` of a size; never negative */
    const struct type_rule *inner; /* the `count` rules of the fields by name, or of the items */
    uint64_t count;
    bool is_optional, is_patch, is_result;
    bool ignores_unknown; /* A record loses its unknown fields, instead of being rejected. */
    bool is_sandboxed;    /* The checks run in a sandbox, and charge steps. */
};

/* ---- type_rules.c ---- */
/* Reads `count` rows into `rules`, which must be zeroed except for is_sandboxed. The rules borrow
 * the bytes of the rows, and point to each other, so neither may move afterwards. */
void type_rules_read(struct type_rule *rules, uint32_t count, struct mp_reader rows);

/* Checks the value on top against the rule of a record, converts its fields in place, and adds
 * defaults. Returns null if it is valid. Otherwise pushes the list `fields` for the error, and a
 * message that begins with `name`, and returns that message. Raises if memory or steps run out. */
const char *type_rule_check(lua_State *L, const struct type_rule *rule, struct slice name);
/* Checks the rule's own default, if it has one. The result is that of type_rule_check. */
const char *type_rule_check_default(lua_State *L, const struct type_rule *rule);

/* ---- type_results.c ---- */
#define TYPE_WRONG_RESULT "does not have the declared type"

struct type_shaping {
    struct buffer *out; /* gets the copy; after a failure it has a part of it */
    size_t bytes_max;   /* the limit of that whole buffer, since defaults can enlarge a result */
    bool is_from_sql;   /* 0 and 1 count as booleans, because SQL has no others */
    /* is set if a column from SQL was JSON text in the place of a list, a map or a record */
    bool has_decoded;
    uint64_t visited; /* is raised by the number of values and fields that were looked at */
    struct error error;
};

/* Checks the shape of a result, which is one canonical msgpack value, but not its bounds. Appends a
 * copy that has only the declared fields, and the defaults of missing ones. Returns false if the
 * shape is wrong; the error then says where, as in "'[2].id' must be an integer, not a string". */
bool type_rule_shape(const struct type_rule *rule, struct slice result,
                     struct type_shaping *shaping);

#endif
