/*
 * The matcher: it backtracks over the pattern's text. An item is a character class with an optional
 * repetition, or one of the special forms: ( ) %b %f %1 and a final $. `match` walks the items in a
 * loop and recurses only where there is a choice. Classes are those of the "C" locale, which
 * fsm_new asserts.
 *
 * Backtracking is slow because it tries the rest of the pattern at the same position many times. So
 * each repetition remembers one span of the subject: a run of its class, up to the position where
 * that run ends, in which the rest has failed everywhere. From within the span the repetition fails
 * at once, and from before it only the new positions are tried. One span is enough, because a
 * search moves through the subject in order, and returns to a run only a bounded number of times.
 *
 * Only attempts that have already failed are left out, so a span changes no result and never adds a
 * step. That needs the outcome of the rest to depend on its position alone. It does not once a
 * back-reference is reached, or if the recursion can become too deep.
 */
#include "replicated/vm/sandbox/pattern.h"

#include "replicated/vm/sandbox/budget.h"

#include <ctype.h>
#include <string.h>

#define DEPTH_MAX     200
#define STEPS_AT_ONCE 4096
/* The step of an item also pays for finding the end of a set of up to this many bytes. */
#define SHORT_SET 64
/* A position that lacks a pattern's first byte costs one step for the item, and one for its test.
 */
#define MISMATCH_STEPS 2

static const uint8_t *match(struct pattern *p, const uint8_t *s, const uint8_t *t);

void pattern_init(struct pattern *pattern, lua_State *L, bool is_sandboxed, struct slice subject,
                  struct slice text)
{
    pattern->L = L;
    pattern->is_sandboxed = is_sandboxed;
    pattern->subject = subject.data;
    pattern->subject_end = subject.data + subject.size;
    pattern->pattern_start = text.data;
    pattern->pattern_end = text.data + text.size;
    pattern->steps = 0;
    pattern->count = 0;
}

/* Returns the byte with which every match begins, or -1 if the first item is not a literal that
 * must occur. */
static int first_byte(const struct pattern *p)
{
    const uint8_t *t = p->pattern_start;
    if (t == p->pattern_end) return -1;
    switch (*t) {
    case '^':
    case '$':
    case '(':
    case ')':
    case '.':
    case '[': return -1;
    case '%':
        if (++t == p->pattern_end || isalnum(*t)) return -1;
        break;
    default: break;
    }
    const uint8_t quantifier = t + 1 < p->pattern_end ? t[1] : 0;
    return quantifier == '*' || quantifier == '?' || quantifier == '-' ? -1 : *t;
}

/* Returns the next position that has the byte, or the end of the subject. It charges the positions
 * between as `match` would have, and in the same portions. */
static const uint8_t *skip_to(struct pattern *p, const uint8_t *at, int byte)
{
    const uint8_t *next = memchr(at, byte, (size_t)(p->subject_end - at));
    if (!next) next = p->subject_end;

    uint64_t steps = p->steps + MISMATCH_STEPS * (uint64_t)(next - at);
    for (; steps >= STEPS_AT_ONCE; steps -= STEPS_AT_ONCE) {
        p->steps = STEPS_AT_ONCE;
        pattern_finish(p);
    }
    p->steps = steps;
    return next;
}

/* The spans must stay in this frame, and out of that of gsub. A script can nest almost 200 calls of
 * gsub, and all their spans would take half of the smallest stack that the program accepts. */
__attribute__((noinline)) const uint8_t *pattern_search(struct pattern *pattern,
                                                        const uint8_t **start, bool is_anchored,
                                                        const uint8_t *last_end)
{
    struct pattern_span failed[PATTERN_SHORT_MAX / 2 + 1];
    const size_t size = (size_t)(pattern->pattern_end - pattern->pattern_start);
    const bool has_spans = size <= PATTERN_SHORT_MAX &&
                           (!pattern->is_sandboxed || budget_of(pattern->L)->level >= LEVEL_1_1);
    if (has_spans) memset(failed, 0, (size / 2 + 1) * sizeof *failed);
    pattern->failed = has_spans ? failed : NULL;

    const uint8_t *last_start = is_anchored ? *start : pattern->subject_end, *found = NULL;
    const int byte = first_byte(pattern);
    for (const uint8_t *at = *start; !found && at <= last_start; at++) {
        if (byte >= 0) at = skip_to(pattern, at, byte);
        pattern->count = 0;
        pattern->depth = DEPTH_MAX;
        const uint8_t *end = match(pattern, at, pattern->pattern_start + is_anchored);
        if (!end || end == last_end) continue;
        *start = at;
        found = end;
    }
    pattern->failed = NULL;
    return found;
}

void pattern_finish(struct pattern *pattern)
{
    uint64_t steps = pattern->steps;
    pattern->steps = 0;
    if (pattern->is_sandboxed) budget_charge(pattern->L, steps);
}

void pattern_push_capture(struct pattern *pattern, int i, const uint8_t *start, const uint8_t *end)
{
    lua_State *L = pattern->L;
    if (i >= pattern->count) {
        if (i > 0) luaL_error(L, "invalid capture index %%%d", i + 1);
        lua_pushlstring(L, (const char *)start, (size_t)(end - start));
    } else if (pattern->captures[i].size == CAPTURE_POSITION) {
        lua_pushinteger(L, pattern->captures[i].start - pattern->subject + 1);
    } else {
        if (pattern->captures[i].size == CAPTURE_OPEN) luaL_error(L, "unfinished capture");
        lua_pushlstring(L, (const char *)pattern->captures[i].start,
                        (size_t)pattern->captures[i].size);
    }
}

int pattern_push_captures(struct pattern *pattern, const uint8_t *start, const uint8_t *end,
                          bool whole)
{
    int count = pattern->count == 0 && whole ? 1 : pattern->count;
    luaL_checkstack(pattern->L, count, "too many captures");
    for (int i = 0; i < count; i++) {
        /* This raises if the captures so far have spent the budget. */
        if (pattern->is_sandboxed) budget_charge(pattern->L, 1);
        pattern_push_capture(pattern, i, start, end);
    }
    return count;
}

static void step(struct pattern *p)
{
    if (++p->steps == STEPS_AT_ONCE) pattern_finish(p);
}

/* ---- classes of characters ---- */

/* Is c in the class %x, where x is `class`? A % before a character that names no class stands for
 * that character. */
static bool in_class(int c, int class)
{
    bool lower_case = islower(class); /* %A is the complement of %a. */
    switch (tolower(class)) {
    case 'a': return (bool)isalpha(c) == lower_case;
    case 'c': return (bool)iscntrl(c) == lower_case;
    case 'd': return (bool)isdigit(c) == lower_case;
    case 'g': return (bool)isgraph(c) == lower_case;
    case 'l': return (bool)islower(c) == lower_case;
    case 'p': return (bool)ispunct(c) == lower_case;
    case 's': return (bool)isspace(c) == lower_case;
    case 'u': return (bool)isupper(c) == lower_case;
    case 'w': return (bool)isalnum(c) == lower_case;
    case 'x': return (bool)isxdigit(c) == lower_case;
    case 'z': return (c == 0) == lower_case;
    default: return c == class;
    }
}

/* Returns the end of the class that begins at t. A ']' directly after '[' or '[^' is a member of
 * the set. */
static const uint8_t *class_end(struct pattern *p, const uint8_t *t)
{
    const uint8_t *start = t;
    int first = *t++;
    if (first == '%') {
        if (t == p->pattern_end) luaL_error(p->L, "malformed pattern (ends with '%%')");
        return t + 1;
    }
    if (first != '[') return t;

    if (t < p->pattern_end && *t == '^') t++;
    for (bool member = true; member || t == p->pattern_end || *t != ']'; member = false) {
        if (t - start > SHORT_SET) step(p);
        if (t == p->pattern_end) luaL_error(p->L, "malformed pattern (missing ']')");
        if (*t++ == '%') {
            if (t == p->pattern_end) luaL_error(p->L, "malformed pattern (missing ']')");
            t++;
        }
    }
    return t + 1;
}

/* Is c in the set [t, end)? t is at '[', and end is after ']'. */
static bool in_set(struct pattern *p, int c, const uint8_t *t, const uint8_t *end)
{
    bool negated = t[1] == '^';
    const uint8_t *last = end - 1;
    t += negated ? 2 : 1;

    while (t < last) {
        step(p);
        if (*t == '%') {
            if (in_class(c, t[1])) return !negated;
            t += 2;
        } else if (last - t > 2 && t[1] == '-') {
            if (t[0] <= c && c <= t[2]) return !negated;
            t += 3;
        } else {
            if (*t == c) return !negated;
            t++;
        }
    }
    return negated;
}

/* Does the character at s belong to the class [t, end)? */
static bool single(struct pattern *p, const uint8_t *s, const uint8_t *t, const uint8_t *end)
{
    step(p);
    if (s >= p->subject_end) return false;
    switch (*t) {
    case '.': return true;
    case '%': return in_class(*s, t[1]);
    case '[': return in_set(p, *s, t, end);
    default: return *t == *s;
    }
}

/* ---- special forms: each returns where the match continues, or null ---- */

static const uint8_t *match_capture(struct pattern *p, const uint8_t *s, const uint8_t *t)
{
    bool position = t + 1 < p->pattern_end && t[1] == ')';
    if (p->count >= PATTERN_CAPTURES_MAX) luaL_error(p->L, "too many captures");
    p->captures[p->count].start = s;
    p->captures[p->count].size = position ? CAPTURE_POSITION : CAPTURE_OPEN;
    p->count++;
    const uint8_t *end = match(p, s, t + (position ? 2 : 1));
    if (!end) p->count--;
    return end;
}

static const uint8_t *match_capture_end(struct pattern *p, const uint8_t *s, const uint8_t *t)
{
    int i = p->count - 1;
    while (i >= 0 && p->captures[i].size != CAPTURE_OPEN)
        i--;
    if (i < 0) luaL_error(p->L, "invalid pattern capture");
    p->captures[i].size = s - p->captures[i].start;
    const uint8_t *end = match(p, s, t + 1);
    if (!end) p->captures[i].size = CAPTURE_OPEN;
    return end;
}

/* Matches %bxy. t points after the b. */
static const uint8_t *match_balance(struct pattern *p, const uint8_t *s, const uint8_t *t)
{
    if (p->pattern_end - t < 2) luaL_error(p->L, "malformed pattern (missing arguments to '%%b')");
    if (s >= p->subject_end || *s != t[0]) return NULL;
    size_t open = 1;
    for (s++; s < p->subject_end; s++) {
        step(p);
        if (*s == t[1]) {
            if (--open == 0) return s + 1;
        } else if (*s == t[0]) {
            open++;
        }
    }
    return NULL;
}

/* Matches %f[set], between a character outside the set and one inside. Returns the end of the set
 * in the pattern. */
static const uint8_t *match_frontier(struct pattern *p, const uint8_t *s, const uint8_t *t)
{
    if (t >= p->pattern_end || *t != '[') luaL_error(p->L, "missing '[' after '%%f' in pattern");
    const uint8_t *end = class_end(p, t);
    int before = s == p->subject ? 0 : s[-1];
    int here = s < p->subject_end ? *s : 0;
    return !in_set(p, before, t, end) && in_set(p, here, t, end) ? end : NULL;
}

/* Matches %1 to %9, which repeat the text of a capture. */
static const uint8_t *match_back(struct pattern *p, const uint8_t *s, int digit)
{
    int i = digit - '1';
    p->failed = NULL;
    if (i < 0 || i >= p->count || p->captures[i].size == CAPTURE_OPEN)
        luaL_error(p->L, "invalid capture index %%%d", i + 1);
    ptrdiff_t size = p->captures[i].size;
    if (size == CAPTURE_POSITION) return NULL;
    if (p->is_sandboxed) budget_charge_bytes(p->L, (uint64_t)size);
    if (p->subject_end - s < size || memcmp(p->captures[i].start, s, (size_t)size) != 0)
        return NULL;
    return s + size;
}

/* ---- repetitions of the class from t to `end`, where its quantifier is ---- */

static struct pattern_span failed_span(const struct pattern *p, const uint8_t *end)
{
    return p->failed ? p->failed[(end - p->pattern_start) / 2] : (struct pattern_span){0};
}

static bool is_within(struct pattern_span span, const uint8_t *s)
{
    return span.first && span.first <= s && s <= span.last;
}

/* Records that the rest of the pattern fails from `first` to `last`, and returns null. */
static const uint8_t *fail_span(struct pattern *p, const uint8_t *end, const uint8_t *first,
                                const uint8_t *last)
{
    if (p->failed) p->failed[(end - p->pattern_start) / 2] = (struct pattern_span){first, last};
    return NULL;
}

static const uint8_t *match_greedy(struct pattern *p, const uint8_t *s, const uint8_t *t,
                                   const uint8_t *end)
{
    if (*end == '+' && !single(p, s++, t, end)) return NULL;
    const struct pattern_span failed = failed_span(p, end);
    if (is_within(failed, s)) return NULL;

    const uint8_t *at = s;
    bool continues;
    while ((continues = single(p, at, t, end)) && at + 1 != failed.first)
        at++;
    const uint8_t *last = continues ? failed.last : at;

    for (;; at--) {
        const uint8_t *result = match(p, at, end + 1);
        if (result) return result;
        if (at == s) return fail_span(p, end, s, last);
    }
}

static const uint8_t *match_lazy(struct pattern *p, const uint8_t *s, const uint8_t *t,
                                 const uint8_t *end)
{
    const struct pattern_span failed = failed_span(p, end);
    if (is_within(failed, s)) return NULL;

    for (const uint8_t *at = s;; at++) {
        const uint8_t *result = match(p, at, end + 1);
        if (result) return result;
        if (!single(p, at, t, end)) return fail_span(p, end, s, at);
        if (at + 1 == failed.first) return fail_span(p, end, s, failed.last);
    }
}

static const uint8_t *match_items(struct pattern *p, const uint8_t *s, const uint8_t *t)
{
    while (s && t < p->pattern_end) {
        step(p);
        if (*t == '(') return match_capture(p, s, t);
        if (*t == ')') return match_capture_end(p, s, t);
        if (*t == '$' && t + 1 == p->pattern_end) return s == p->subject_end ? s : NULL;

        int escaped = *t == '%' && t + 1 < p->pattern_end ? t[1] : 0;
        if (escaped == 'f') {
            t = match_frontier(p, s, t + 2);
            if (!t) return NULL;
            continue;
        }
        if (escaped == 'b' || isdigit(escaped)) {
            s = escaped == 'b' ? match_balance(p, s, t + 2) : match_back(p, s, escaped);
            t += escaped == 'b' ? 4 : 2;
            continue;
        }

        const uint8_t *end = class_end(p, t);
        uint8_t quantifier = end < p->pattern_end ? *end : 0;
        if (quantifier == '*' || quantifier == '+') return match_greedy(p, s, t, end);
        if (quantifier == '-') return match_lazy(p, s, t, end);

        bool one = single(p, s, t, end);
        if (quantifier == '?') {
            const uint8_t *result = one ? match(p, s + 1, end + 1) : NULL;
            if (result) return result;
            t = end + 1;
            continue;
        }
        if (!one) return NULL;
        s++;
        t = end;
    }
    return s;
}

static const uint8_t *match(struct pattern *p, const uint8_t *s, const uint8_t *t)
{
    if (p->depth-- == 0) luaL_error(p->L, "pattern too complex");
    const uint8_t *end = match_items(p, s, t);
    p->depth++;
    return end;
}
