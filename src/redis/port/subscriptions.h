/*
 * The subscriptions of all nodes, sorted by kind (channels first), name, node and client; and
 * Redis' patterns.
 *
 * Clients decide how many subscriptions there are, and one match can take a million steps, each of
 * which compares one byte. So a walk that matches gets ITERATION_STEPS in an event loop iteration,
 * and continues from a bookmark in the next.
 */
#ifndef MOONCLAVE_REDIS_PORT_SUBSCRIPTIONS_H
#define MOONCLAVE_REDIS_PORT_SUBSCRIPTIONS_H

#include "base/buffer.h"
#include "base/random.h"

#include <sys/queue.h>

/* the maximum size of a pattern, and of a channel that it can match */
#define PATTERN_BYTES_MAX 1024
/* a step compares one byte, so these take a few milliseconds */
#define ITERATION_STEPS 1000000
#define VISIT_STEPS     16 /* for each subscription that a walk looks at */

struct subscription {
    bool pattern;
    struct slice name;  /* its bytes follow the struct */
    uint64_t peer;      /* the number of the node that has the client; 0: this one */
    uint64_t client_id; /* on another node, a number that tells equal subscriptions apart */

    struct redis_client *client; /* null: it belongs to another node */
    LIST_ENTRY(subscription) of_client;
    uint64_t first_message; /* the number of the first message that it gets */

    TAILQ_ENTRY(subscription) link;
    struct subscription *below[2]; /* in the treap */
    uint64_t priority;
    size_t size; /* of its subtree */
};

struct subscriptions {
    struct subscription *root;
    TAILQ_HEAD(, subscription) all;
    struct random random;
};

void subscriptions_init(struct subscriptions *set, uint64_t seed);
/* subscription_compare_names compares kind and name. The other also compares node and client. */
int subscription_compare_names(const struct subscription *a, const struct subscription *b);
int subscription_compare(const struct subscription *a, const struct subscription *b);
/* Returns the first subscription that is not before `wanted`, or null. If `wanted` has no peer and
 * no client, that is the first subscription with its name. */
struct subscription *subscriptions_seek(const struct subscriptions *set,
                                        const struct subscription *wanted);
struct subscription *subscriptions_find(const struct subscriptions *set,
                                        const struct subscription *wanted);        /* or null */
struct subscription *subscriptions_first_pattern(const struct subscriptions *set); /* or null */
/* Returns the number of subscriptions to the channel, not counting patterns. */
size_t subscriptions_count(const struct subscriptions *set, struct slice channel);
/* Adds a copy of `wanted`, and returns the copy. */
struct subscription *subscriptions_add(struct subscriptions *set,
                                       const struct subscription *wanted);
/* Removes and frees the subscription. */
void subscriptions_remove(struct subscriptions *set, struct subscription *subscription);

static inline struct subscription *subscription_next(const struct subscription *subscription)
{
    return TAILQ_NEXT(subscription, link);
}

/* Returns whether a pattern matches the text, and subtracts the work from *steps_left, which may
 * become negative. */
bool subscription_matches(struct slice pattern, struct slice text, int64_t *steps_left);

/* The place at which a walk continues. It stays valid while subscriptions come and go. Initially
 * zero. */
struct bookmark {
    bool set;
    struct subscription at;
    struct buffer name;
};
void bookmark_set(struct bookmark *bookmark, const struct subscription *at);
void bookmark_clear(struct bookmark *bookmark); /* also frees its memory */

/* The steps that are left to one kind of walk. Initially zero. */
struct iteration_steps {
    uint64_t iteration;
    int64_t left;
};
/* Returns the steps that are left, which are replenished in each new event loop iteration. */
int64_t *iteration_steps_left(struct iteration_steps *steps, uint64_t iteration);

#endif
