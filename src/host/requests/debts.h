/*
 * Divides a quarter of a node's time fairly among live queries.
 *
 * A run is a debt of the time that it took, and a query does not run again until its debt is paid.
 * A quarter of the passing time pays debts, in equal parts for all queries that have one (processor
 * sharing). So a query that is alone rests three times as long as it ran, a cheap query never waits
 * for the debt of an expensive one, and a query that has not run for a while runs at once.
 */
#ifndef MOONCLAVE_HOST_REQUESTS_DEBTS_H
#define MOONCLAVE_HOST_REQUESTS_DEBTS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct debt {         /* initially zero */
    uint64_t ends_ns; /* the value of debts->paid_ns at which it is paid */
    size_t position;  /* in the heap, from 1; 0: nothing is owed */
};

struct debts {          /* initially zero */
    struct debt **heap; /* the smallest debt first */
    size_t count, capacity;
    uint64_t paid_ns; /* what a query would have been paid that has always had a debt */
    uint64_t paid_until_us;
};

static inline bool debt_is_open(const struct debt *debt)
{
    return debt->position > 0;
}

/* Adds a run that began at the time of the last debts_pay. `debt` is borrowed until debts_pay
 * returns it. */
void debts_add(struct debts *debts, struct debt *debt, uint64_t cost_us);
/* Pays with the time up to now_us. Returns a debt that is now paid. Call it again until it returns
 * null. */
struct debt *debts_pay(struct debts *debts, uint64_t now_us);
/* Returns when the next debt will be paid, or 0 without debts. */
uint64_t debts_next_us(const struct debts *debts);
void debts_deinit(struct debts *debts);

#endif
