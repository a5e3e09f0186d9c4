/*
 * Chooses the commands for the next proposal while backpressure (backlog.c) holds others back.
 *
 * Clients take turns, so that the queue of one token or user does not delay the
 * others. The commands of one client keep their order.
 */
#include "host/entries/internal.h"

#include "base/memory.h"

#include <stdlib.h>

/* The pause after sorting, for each command in the queue. Sorting takes about a tenth of that. */
#define SORT_PAUSE_US 4

struct place {
    uint64_t major, minor; /* the keys to sort by */
    struct waiter *waiter;
};

static int compare_places(const void *one, const void *other)
{
    const struct place *a = one, *b = other;
    if (a->major != b->major) return a->major < b->major ? -1 : 1;
    return (a->minor > b->minor) - (a->minor < b->minor);
}

/* Sorts the queue into rounds with one command of each client. A round begins after the client that
 * was served last. */
static void sort_into_rounds(struct host *host)
{
    const struct waiter_list *commands = &host->waiters.lists[WAITER_COMMAND];
    struct place *places = memory_alloc(commands->count * sizeof *places);
    size_t count = 0;
    for (struct waiter *waiter = commands->first; waiter != NULL; waiter = waiter->next, count++)
        places[count] =
            (struct place){waiter->client - host->batch->last_client - 1, count, waiter};
    qsort(places, count, sizeof *places, compare_places);
    for (size_t i = 0; i < count; i++) {
        const uint64_t client = places[i].major;
        places[i].major = i > 0 && places[i - 1].minor == client ? places[i - 1].major + 1 : 0;
        places[i].minor = client;
    }
    qsort(places, count, sizeof *places, compare_places);
    for (size_t i = 0; i < count; i++)
        waiter_move(&host->waiters, places[i].waiter, WAITER_COMMAND);
    memory_free(places);
    host->batch->sort_us = host->now_us + count * SORT_PAUSE_US;
}

/* A command that has waited for three quarters of its timeout is rejected. Otherwise a long queue
 * would release only commands that are about to time out with an unknown outcome. */
static bool is_late(const struct host *host, const struct waiter *waiter)
{
    return host->now_us + (waiter->deadline_us - waiter->arrived_us) / 4 > waiter->deadline_us;
}

void fair_queue_choose(struct host *host, size_t count)
{
    const struct waiter_list *commands = &host->waiters.lists[WAITER_COMMAND];
    if (host->now_us >= host->batch->sort_us) sort_into_rounds(host);
    struct waiter *next = commands->first;
    for (size_t chosen = 0; chosen < count;) {
        struct waiter *waiter = next;
        next = waiter->next;
        if (commands->count > count && is_late(host, waiter) && !waiter->uncertain) {
            answer_later(host, waiter, ERROR_OVERLOADED, THROTTLED_TOO_LONG);
        } else {
            host->batch->last_client = waiter->client;
            chosen++;
        }
    }
}
