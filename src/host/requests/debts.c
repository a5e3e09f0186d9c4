/* See debts.h. All open debts shrink at the same rate, so one counter stands for the payments to
 * all of them. */
#include "host/requests/debts.h"

#include "base/memory.h"

#define PAID_NS_PER_US 250 /* a quarter */

static void place(struct debts *debts, struct debt *debt, size_t position)
{
    debts->heap[position - 1] = debt;
    debt->position = position;
}

/* Puts the debt into the heap, beginning at a position that is free or its own. */
static void sift(struct debts *debts, struct debt *debt, size_t position)
{
    struct debt **heap = debts->heap;
    for (; position > 1 && heap[position / 2 - 1]->ends_ns > debt->ends_ns; position /= 2)
        place(debts, heap[position / 2 - 1], position);
    for (size_t child; (child = 2 * position) <= debts->count; position = child) {
        if (child < debts->count && heap[child]->ends_ns < heap[child - 1]->ends_ns) child++;
        if (heap[child - 1]->ends_ns >= debt->ends_ns) break;
        place(debts, heap[child - 1], position);
    }
    place(debts, debt, position);
}

void debts_add(struct debts *debts, struct debt *debt, uint64_t cost_us)
{
    if (cost_us == 0) return;
    if (!debt_is_open(debt)) {
        debts->heap =
            memory_grow(debts->heap, debts->count, &debts->capacity, sizeof(struct debt *));
        *debt = (struct debt){.ends_ns = debts->paid_ns, .position = ++debts->count};
    }
    debt->ends_ns += cost_us * 1000;
    sift(debts, debt, debt->position);
}

uint64_t debts_next_us(const struct debts *debts)
{
    if (debts->count == 0) return 0;
    uint64_t ends_ns = debts->heap[0]->ends_ns,
             left_ns = ends_ns > debts->paid_ns ? ends_ns - debts->paid_ns : 0;
    return debts->paid_until_us + (left_ns * debts->count + PAID_NS_PER_US - 1) / PAID_NS_PER_US;
}

struct debt *debts_pay(struct debts *debts, uint64_t now_us)
{
    if (debts->count == 0) {
        debts->paid_until_us = now_us;
        return NULL;
    }
    uint64_t next_us = debts_next_us(debts);
    if (next_us > now_us) { /* Time that is too short to be divided stays for the next call. */
        uint64_t each_ns = (now_us - debts->paid_until_us) * PAID_NS_PER_US / debts->count;
        debts->paid_ns += each_ns;
        debts->paid_until_us += (each_ns * debts->count + PAID_NS_PER_US - 1) / PAID_NS_PER_US;
        return NULL;
    }
    struct debt *paid = debts->heap[0], *last = debts->heap[--debts->count];
    if (last != paid) sift(debts, last, 1);
    paid->position = 0;
    if (paid->ends_ns > debts->paid_ns) debts->paid_ns = paid->ends_ns;
    debts->paid_until_us = next_us;
    return paid;
}

void debts_deinit(struct debts *debts)
{
    memory_free(debts->heap);
}
