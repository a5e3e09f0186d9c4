/* Finds the first key at which two states differ, and describes it for operators. The states are
 * given in their canonical encoding, in which keys are sorted. */
#include "node/host/snapshot/internal.h"

#include "replicated/state/state.h"

#include <inttypes.h>
#include <stdio.h>

#define SHOWN  24 /* bytes shown of a string */
#define BEFORE 8  /* bytes shown before the first one that differs */

/* A table that is being read. */
struct side {
    struct mp_reader reader;
    struct mp_item head;
    uint32_t done;
    struct state_key key;
    struct slice value; /* empty: the table has ended */
};

static bool open_side(struct side *side, struct slice bytes) /* Returns true for a table. */
{
    *side = (struct side){.reader = mp_reader_of(bytes)};
    /* no value of a state has this type */
    if (!mp_read(&side->reader, &side->head)) side->head.type = MP_UNSIGNED;
    return side->head.type == MP_ARRAY || side->head.type == MP_MAP;
}

static bool next(struct side *side)
{
    struct mp_item key = {.type = MP_INTEGER, .integer = ++side->done};
    bool there = side->done <= side->head.count &&
                 (side->head.type == MP_ARRAY || mp_read(&side->reader, &key)) &&
                 mp_skip(&side->reader, &side->value);
    side->key =
        key.type == MP_STRING ? state_key_string(key.string) : state_key_integer(key.integer);
    if (!there) side->value = (struct slice){0};
    return there;
}

/* Appends to a text of HOST_SHOWN_MAX bytes, and cuts what does not fit. */
#define ADD(text, ...) snprintf((text) + strlen(text), HOST_SHOWN_MAX - strlen(text), __VA_ARGS__)

static void add_string(char *text, struct slice string, size_t from, size_t max)
{
    if (from > 0) ADD(text, "...");
    for (size_t i = from; i < string.size && i < from + max; i++)
        ADD(text, string.data[i] >= ' ' && string.data[i] <= '~' ? "%c" : "\\x%02x",
            string.data[i]);
    if (string.size > from + max) ADD(text, "...");
}

static void describe(char *text, const struct mp_item *value, const struct mp_item *other)
{
    size_t same = 0;
    switch (value->type) {
    case MP_STRING:
        while (other->type == MP_STRING && same < value->string.size && same < other->string.size &&
               value->string.data[same] == other->string.data[same])
            same++;
        ADD(text, "\"");
        add_string(text, value->string, same < SHOWN ? 0 : same - BEFORE, SHOWN);
        ADD(text, "\"");
        break;
    case MP_FLOAT:
        ADD(text, "%.17g", value->number);
        if (strpbrk(text, ".en") == NULL) ADD(text, ".0");
        break;
    case MP_INTEGER: ADD(text, "%" PRId64, value->integer); break;
    case MP_BOOLEAN: ADD(text, value->boolean ? "true" : "false"); break;
    case MP_NIL: ADD(text, "null"); break;
    case MP_ARRAY: ADD(text, "an array"); break;
    case MP_MAP: ADD(text, "an object"); break;
    case MP_UNSIGNED: ADD(text, "missing"); break;
    }
}

/* Moves both sides to their values at the first key that differs, and appends that key to `path`.
 * Returns false if there is no such key. */
static bool descend(struct side *a, struct side *b, char *path)
{
    int order;
    do {
        bool in_a = next(a), in_b = next(b);
        if (!in_a && !in_b) return false;
        order = !in_a ? 1 : !in_b ? -1 : state_key_compare(a->key, b->key);
    } while (order == 0 && slice_equal(a->value, b->value));
    struct state_key key = order <= 0 ? a->key : b->key;
    if (path[0] != 0) ADD(path, ".");
    if (key.is_string)
        add_string(path, key.string, 0, 2 * SHOWN);
    else
        ADD(path, "%" PRId64, key.integer);
    if (order != 0) (order < 0 ? b : a)->value = (struct slice){0};
    return true;
}

/* The app's state is the third tree (snapshot/restore.c). Its timers may follow
 * (replicated/state/state.h). */
static struct slice state_of(struct slice snapshot, struct slice *system_root)
{
    struct slice root = {0};
    struct mp_reader reader = mp_reader_of(snapshot);
    for (int tree = 0; tree < 2; tree++) {
        if (!mp_skip(&reader, NULL)) return (struct slice){0};
    }
    struct slice rest = mp_rest(&reader);
    struct mp_item first;
    if (!mp_read(&reader, &first) || first.type != MP_BOOLEAN) return rest;
    if (mp_skip(&reader, &root)) mp_skip(&reader, system_root);
    return root;
}

bool difference_find(struct slice ours, struct slice theirs, struct host_difference *difference)
{
    struct slice our_system_root = {0}, their_system_root = {0};
    struct side a = {.value = state_of(ours, &our_system_root)},
                b = {.value = state_of(theirs, &their_system_root)};
    memset(difference, 0, sizeof *difference);

    if (slice_equal(a.value, b.value) && !slice_equal(our_system_root, their_system_root)) {
        ADD(difference->key, "(timers)");
        a.value = our_system_root;
        b.value = their_system_root;
    }

    for (int depth = 0; depth <= VALUE_DEPTH_MAX; depth++) {
        bool a_is_table = open_side(&a, a.value), b_is_table = open_side(&b, b.value);
        if (!a_is_table || !b_is_table || !descend(&a, &b, difference->key)) break;
    }

    /* replicated/fsm/core/system_root.c lists the parts of the system root */
    if (strcmp(difference->key, "(timers).6") == 0)
        strcpy(difference->key, "(the hash of the SQL rows)");
    describe(difference->ours, &a.head, &b.head);
    describe(difference->theirs, &b.head, &a.head);
    return difference->key[0] != 0;
}
