/*
 * The world: a heap of events (four children to a parent) ordered by virtual time, then by the
 * order of pushing, and the seeded random streams.
 *
 * The streams are separate so that, for example, one more request does not change what the disk
 * draws.
 */
#include "tools/sim/internal.h"

#include "base/hash.h"
#include "base/memory.h"

#include <assert.h>

void world_init(struct sim_world *world, uint64_t seed)
{
    for (int i = 0; i < STREAMS; i++)
        random_init(&world->random[i], hash_pair(seed, (uint64_t)i));
    world->trace_hash = hash_pair(seed, 0x6d6f6f6e);
}

static bool before(const struct sim_event *a, const struct sim_event *b)
{
    return a->at_us != b->at_us ? a->at_us < b->at_us : a->sequence < b->sequence;
}

struct sim_event *world_push(struct sim_world *world, uint64_t delay_us, unsigned kind,
                             unsigned node)
{
    struct sim_event event = {
        .at_us = world->now_us + delay_us,
        .sequence = world->sequence++,
        .kind = (uint16_t)kind,
        .node = (uint16_t)node,
    };
    world->heap = memory_grow(world->heap, world->count, &world->capacity, sizeof event);
    size_t at = world->count++;
    while (at > 0 && before(&event, &world->heap[(at - 1) / 4])) {
        world->heap[at] = world->heap[(at - 1) / 4];
        at = (at - 1) / 4;
    }
    world->heap[at] = event;
    return &world->heap[at];
}

struct sim_event *world_push_to(struct sim_node *node, uint64_t delay_us, unsigned kind,
                                uint64_t number)
{
    struct sim_event *event = world_push(&node->sim->world, delay_us, kind, node->number);
    event->boot_id = node->boot_id;
    event->number = number;
    return event;
}

static void sift_down(struct sim_world *world, size_t hole, const struct sim_event *event)
{
    for (;;) {
        size_t first = hole * 4 + 1;
        if (first >= world->count) break;
        size_t first_child = first;
        for (size_t i = first + 1; i < first + 4 && i < world->count; i++) {
            if (before(&world->heap[i], &world->heap[first_child])) first_child = i;
        }
        if (!before(&world->heap[first_child], event)) break;
        world->heap[hole] = world->heap[first_child];
        hole = first_child;
    }
    world->heap[hole] = *event;
}

bool world_pop(struct sim_world *world, uint64_t until_us, struct sim_event *event)
{
    if (world->count == 0 || world->heap[0].at_us > until_us) {
        if (until_us != UINT64_MAX && until_us > world->now_us) world->now_us = until_us;
        return false;
    }
    *event = world->heap[0];
    struct sim_event last = world->heap[--world->count];
    if (world->count > 0) sift_down(world, 0, &last);
    assert(event->at_us >= world->now_us);
    world->now_us = event->at_us;
    return true;
}

void world_defer(struct sim_world *world, const struct sim_event *event, uint64_t until_us)
{
    assert(until_us > world->now_us);
    struct sim_event *again = world_push(world, until_us - world->now_us, event->kind, event->node);
    again->data = event->data;
    again->number = event->number;
    again->boot_id = event->boot_id;
}

uint64_t world_draw(struct sim *sim, enum sim_stream stream, uint64_t limit)
{
    return limit == 0 ? 0 : random_below(&sim->world.random[stream], limit);
}

uint64_t world_draw_between(struct sim *sim, enum sim_stream stream, uint64_t min, uint64_t max)
{
    assert(min <= max);
    return min + random_below(&sim->world.random[stream], max - min + 1);
}

bool world_chance(struct sim *sim, enum sim_stream stream, unsigned permille)
{
    return permille > 0 && random_below(&sim->world.random[stream], 1000) < permille;
}
