/* See frames.h. Frames are removed only from the end, so each bucket is a stack. */
#include "node/tables/integrity/frames.h"

#include "base/memory.h"

void sql_frames_deinit(struct sql_frames *frames)
{
    memory_free(frames->items);
    memory_free(frames->buckets);
    *frames = (struct sql_frames){0};
}

static void link_frame(struct sql_frames *frames, size_t at)
{
    uint32_t *bucket = &frames->buckets[frames->items[at].page % frames->capacity];
    frames->items[at].earlier = *bucket;
    *bucket = (uint32_t)at + 1;
}

void sql_frames_append(struct sql_frames *frames, uint32_t page, uint64_t summand)
{
    if (frames->count == frames->capacity) {
        frames->items =
            memory_grow(frames->items, frames->count, &frames->capacity, sizeof *frames->items);
        memory_free(frames->buckets);
        frames->buckets = memory_zero(frames->capacity, sizeof *frames->buckets);
        for (size_t at = 0; at < frames->count; at++)
            link_frame(frames, at);
    }
    frames->items[frames->count] = (struct sql_frame){.summand = summand, .page = page};
    link_frame(frames, frames->count++);
}

void sql_frames_truncate(struct sql_frames *frames, size_t count)
{
    if (count == 0) sql_frames_deinit(frames);
    while (frames->count > count) {
        const struct sql_frame *last = &frames->items[--frames->count];
        frames->buckets[last->page % frames->capacity] = last->earlier;
    }
    if (frames->committed > count) frames->committed = count;
    if (frames->copied > count) frames->copied = count;
}

const struct sql_frame *sql_frames_find(const struct sql_frames *frames, uint32_t page,
                                        size_t count)
{
    uint32_t number = frames->count > 0 ? frames->buckets[page % frames->capacity] : 0;
    while (number != 0 && (number > count || frames->items[number - 1].page != page))
        number = frames->items[number - 1].earlier;
    return number != 0 ? &frames->items[number - 1] : NULL;
}
