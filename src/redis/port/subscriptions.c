/* The sorted set of subscriptions: a treap to search in, and a list to walk. See
 * subscriptions.h. */
#include "redis/port/subscriptions.h"

#include "base/memory.h"

#include <string.h>

/* ---- patterns ---- */

/* Returns true if the element of the pattern at *at, which is not a star, matches this byte. Moves
 * *at past the element. */
static bool part_matches(const uint8_t **at, const uint8_t *end, uint8_t byte, int64_t *steps_left)
{
    const uint8_t *p = *at;
    --*steps_left;
    if (*p != '[') {
        bool escaped = *p == '\\' && p + 1 < end;
        *at = p + 1 + escaped;
        return *p == '?' || p[escaped] == byte;
    }
    bool negated = ++p < end && *p == '^', listed = false;
    for (p += negated; p < end && *p != ']'; p++) {
        uint8_t from = *p, to = from;
        if (*p == '\\' && p + 1 < end)
            from = to = *++p;
        else if (end - p > 2 && p[1] == '-')
            to = *(p += 2);
        listed |= (from <= byte && byte <= to) || (to <= byte && byte <= from);
    }
    *steps_left -= p - *at;
    *at = p < end ? p + 1 : end;
    return listed != negated;
}

/* Redis' patterns differ from those of fnmatch: in [!a], [c-a] and [^], and they match zero
 * bytes. */
bool subscription_matches(struct slice pattern, struct slice text, int64_t *steps_left)
{
    *steps_left -= VISIT_STEPS;
    if (pattern.size > PATTERN_BYTES_MAX || text.size > PATTERN_BYTES_MAX) return false;
    *steps_left -= (int64_t)(pattern.size + text.size) / 4; /* for the stars, and what they skip */
    if (pattern.size == 0 || text.size == 0) return pattern.size == text.size;
    const uint8_t *at = pattern.data, *end = at + pattern.size, *after_star = NULL;
    for (size_t i = 0, retry = 0; i < text.size;) {
        if (at < end && *at == '*') {
            after_star = ++at;
            retry = i;
        } else if (at < end && part_matches(&at, end, text.data[i], steps_left)) {
            i++;
        } else if (after_star != NULL) {
            at = after_star;
            i = ++retry;
        } else {
            return false;
        }
    }
    while (at < end && *at == '*')
        at++;
    return at == end;
}

/* ---- the set ---- */

void subscriptions_init(struct subscriptions *set, uint64_t seed)
{
    set->root = NULL;
    TAILQ_INIT(&set->all);
    random_init(&set->random, seed);
}

int subscription_compare_names(const struct subscription *a, const struct subscription *b)
{
    return a->pattern != b->pattern ? a->pattern - b->pattern : slice_compare(a->name, b->name);
}

int subscription_compare(const struct subscription *a, const struct subscription *b)
{
    int order = subscription_compare_names(a, b);
    if (order != 0) return order;
    if (a->peer != b->peer) return a->peer < b->peer ? -1 : 1;
    return (a->client_id > b->client_id) - (a->client_id < b->client_id);
}

struct subscription *subscriptions_seek(const struct subscriptions *set,
                                        const struct subscription *wanted)
{
    struct subscription *found = NULL;
    for (struct subscription *at = set->root; at != NULL;) {
        bool before = subscription_compare(at, wanted) < 0;
        if (!before) found = at;
        at = at->below[before];
    }
    return found;
}

struct subscription *subscriptions_find(const struct subscriptions *set,
                                        const struct subscription *wanted)
{
    struct subscription *found = subscriptions_seek(set, wanted);
    return found != NULL && subscription_compare(found, wanted) == 0 ? found : NULL;
}

struct subscription *subscriptions_first_pattern(const struct subscriptions *set)
{
    return subscriptions_seek(set, &(struct subscription){.pattern = true});
}

static size_t size_of(const struct subscription *tree)
{
    return tree != NULL ? tree->size : 0;
}

/* Returns how many subscriptions are before `wanted`. */
static size_t rank(const struct subscriptions *set, const struct subscription *wanted)
{
    size_t count = 0;
    for (const struct subscription *at = set->root; at != NULL;) {
        bool before = subscription_compare(at, wanted) < 0;
        if (before) count += size_of(at->below[0]) + 1;
        at = at->below[before];
    }
    return count;
}

size_t subscriptions_count(const struct subscriptions *set, struct slice channel)
{
    return rank(set, &(struct subscription){.name = channel, .peer = UINT64_MAX}) -
           rank(set, &(struct subscription){.name = channel});
}

static struct subscription *resized(struct subscription *tree)
{
    tree->size = size_of(tree->below[0]) + 1 + size_of(tree->below[1]);
    return tree;
}

/* Returns the new root of the tree. */
static struct subscription *insert(struct subscription *tree, struct subscription *added)
{
    if (tree == NULL) return resized(added);
    bool side = subscription_compare(tree, added) < 0;
    struct subscription *child = tree->below[side] = insert(tree->below[side], added);
    if (child->priority <= tree->priority) return resized(tree);
    tree->below[side] = child->below[!side];
    child->below[!side] = resized(tree);
    return resized(child);
}

static struct subscription *join(struct subscription *left, struct subscription *right)
{
    if (left == NULL || right == NULL) return left != NULL ? left : right;
    if (left->priority < right->priority) {
        right->below[0] = join(left, right->below[0]);
        return resized(right);
    }
    left->below[1] = join(left->below[1], right);
    return resized(left);
}

static struct subscription *take_out(struct subscription *tree, const struct subscription *gone)
{
    if (tree == gone) return join(tree->below[0], tree->below[1]);
    bool side = subscription_compare(tree, gone) < 0;
    tree->below[side] = take_out(tree->below[side], gone);
    return resized(tree);
}

struct subscription *subscriptions_add(struct subscriptions *set, const struct subscription *wanted)
{
    struct subscription *next = subscriptions_seek(set, wanted),
                        *copy = memory_alloc(sizeof *copy + wanted->name.size);
    *copy = *wanted;
    copy->name.data = memcpy(copy + 1, wanted->name.data, wanted->name.size);
    copy->priority = random_next(&set->random);
    set->root = insert(set->root, copy);
    if (next != NULL)
        TAILQ_INSERT_BEFORE(next, copy, link);
    else
        TAILQ_INSERT_TAIL(&set->all, copy, link);
    return copy;
}

void subscriptions_remove(struct subscriptions *set, struct subscription *subscription)
{
    set->root = take_out(set->root, subscription);
    TAILQ_REMOVE(&set->all, subscription, link);
    memory_free(subscription);
}

/* ---- walks over many event loop iterations ---- */

void bookmark_set(struct bookmark *bookmark, const struct subscription *at)
{
    buffer_clear(&bookmark->name);
    buffer_append_slice(&bookmark->name, at->name);
    bookmark->at = (struct subscription){.pattern = at->pattern,
                                         .name = buffer_slice(&bookmark->name),
                                         .peer = at->peer,
                                         .client_id = at->client_id};
    bookmark->set = true;
}

void bookmark_clear(struct bookmark *bookmark)
{
    buffer_deinit(&bookmark->name);
    bookmark->set = false;
}

int64_t *iteration_steps_left(struct iteration_steps *steps, uint64_t iteration)
{
    if (steps->iteration != iteration)
        *steps = (struct iteration_steps){iteration, ITERATION_STEPS};
    return &steps->left;
}
