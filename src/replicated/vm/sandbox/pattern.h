/*
 * Lua patterns (section 6.4.1 of the manual). For a given pattern, a search takes time in
 * proportion to the subject's length. The exceptions are %b, back-references, patterns longer than
 * PATTERN_SHORT_MAX, and the sandbox at level 5.
 *
 * In the sandbox every character examined is a step, so that a pattern that backtracks for seconds
 * ends like any other endless loop.
 */
#ifndef MOONCLAVE_REPLICATED_VM_SANDBOX_PATTERN_H
#define MOONCLAVE_REPLICATED_VM_SANDBOX_PATTERN_H

#include "base/buffer.h"

#include <lua.h>

#define PATTERN_CAPTURES_MAX 32
/* No pattern of up to this many bytes is "too complex". That takes 200 levels of recursion, of
 * which 64 can be parentheses, and each other one is a repetition of at least two bytes. */
#define PATTERN_SHORT_MAX 335

/* The positions from `first` to `last` in the subject, inclusive. Both are null if it is empty. */
struct pattern_span {
    const uint8_t *first, *last;
};

/* The matcher for one subject and one pattern. The captures are those of the last match. */
struct pattern {
    lua_State *L;
    const uint8_t *subject, *subject_end;
    const uint8_t *pattern_start, *pattern_end;
    bool is_sandboxed; /* Otherwise the Lua state has no budget, and nothing is charged. */
    uint64_t steps;    /* These steps have not been charged yet. */
    int depth;         /* the levels of recursion that are left */
    int count;         /* The number of captures that have begun. */
    struct {
        const uint8_t *start;
        ptrdiff_t size; /* A length, CAPTURE_OPEN or CAPTURE_POSITION. */
    } captures[PATTERN_CAPTURES_MAX];
    /* Where each repetition has failed in the running search (pattern.c), or null if nothing may be
     * skipped. The index is half the offset of the repetition's quantifier. */
    struct pattern_span *failed;
};
#define CAPTURE_OPEN     (-1)
#define CAPTURE_POSITION (-2)

void pattern_init(struct pattern *pattern, lua_State *L, bool is_sandboxed, struct slice subject,
                  struct slice text);
/* Finds the first match that begins at or after *start, and does not end at `last_end`, which may
 * be null. If `is_anchored`, the pattern begins with '^', and only *start is tried. Returns the end
 * of the match and moves *start to its beginning, or returns null. Raises for a malformed pattern
 * and for a spent budget. */
const uint8_t *pattern_search(struct pattern *pattern, const uint8_t **start, bool is_anchored,
                              const uint8_t *last_end);
/* Charges the steps that have been counted so far. Call it after the last match. */
void pattern_finish(struct pattern *pattern);
/* Pushes capture i (from 0) of the match [start, end); a pattern without captures has the whole
 * match as its first. */
void pattern_push_capture(struct pattern *pattern, int i, const uint8_t *start, const uint8_t *end);
/* Pushes all captures; with `whole`, the whole match if there are none. Returns how many. */
int pattern_push_captures(struct pattern *pattern, const uint8_t *start, const uint8_t *end,
                          bool whole);

/* ---- matching.c ---- */
/* Adds the sandbox's find, match, gmatch and gsub to the table on top. */
void matching_add_sandboxed(lua_State *L);
/* Replaces those functions in the string library of an ordinary Lua state, and so also the methods
 * of strings. Their results and errors stay the same. */
void matching_replace_stock(lua_State *L);

#endif
