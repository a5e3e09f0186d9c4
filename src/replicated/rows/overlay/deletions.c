/*
 * Finds the deleted ranges that contain a key, without testing each of them.
 *
 * The deletions are in the order of their changes, and are numbered from 0. A block is a run of 2,
 * 4, 8 ... deletions that begins at a multiple of its size. Once a block is merged, it has the
 * union of its ranges as a sorted array, so one binary search tests all of them. Any run of n
 * deletions consists of O(log n) blocks.
 *
 * A new deletion changes no block, and a rollback only discards the blocks that have lost a
 * deletion. Searches merge a block from its two halves, and only after several of them have come to
 * it. So a few reads of many deletions pay for no merges, and a repeated rollback cannot cause a
 * large merge for each read.
 */
#include "replicated/rows/overlay/internal.h"

#include "base/memory.h"

#define VISITS_BEFORE_MERGE 2

static struct deletion *deletion_at(const struct overlay *overlay, size_t number)
{
    assert(number < COUNT(overlay->deletions, deletion));
    return &ITEMS(overlay->deletions, deletion)[number];
}

static struct slice low_of(const struct overlay *overlay, struct range range)
{
    return bytes_of(overlay, deletion_at(overlay, range.low)->bounds.low);
}

static struct slice high_of(const struct overlay *overlay, struct range range)
{
    return bytes_of(overlay, deletion_at(overlay, range.high)->bounds.high);
}

/* ---- blocks ---- */

/* Each block is kept by the deletion with which its second half begins. */
static struct block *block_at(const struct overlay *overlay, size_t first, size_t size)
{
    assert(size >= 2 && (first & (size - 1)) == 0);
    return &deletion_at(overlay, first + size / 2)->block;
}

/* Returns a block, or a single deletion as a merged block whose range is stored in *single. */
static struct block ranges_of(const struct overlay *overlay, size_t first, size_t size,
                              struct range *single)
{
    if (size > 1) return *block_at(overlay, first, size);
    *single = (struct range){(uint32_t)first, (uint32_t)first};
    return (struct block){.ranges = single, .count = 1};
}

/* Merges a block, unless one of its halves is not merged yet. */
static void merge(struct overlay *overlay, const struct row_read *read, size_t first, size_t size)
{
    struct range singles[2];
    const struct block a = ranges_of(overlay, first, size / 2, &singles[0]),
                       b = ranges_of(overlay, first + size / 2, size / 2, &singles[1]);
    if (a.ranges == NULL || b.ranges == NULL) return;
    read->expect(read->context, a.count + b.count);

    struct range *ranges = memory_resize(NULL, a.count + b.count, sizeof *ranges);
    uint32_t count = 0;
    for (uint32_t i = 0, j = 0; i < a.count || j < b.count;) {
        const bool is_from_a =
            j == b.count || (i < a.count && slice_compare(low_of(overlay, a.ranges[i]),
                                                          low_of(overlay, b.ranges[j])) < 0);
        const struct range next = is_from_a ? a.ranges[i++] : b.ranges[j++];
        if (count == 0 ||
            slice_compare(high_of(overlay, ranges[count - 1]), low_of(overlay, next)) < 0)
            ranges[count++] = next;
        else if (slice_compare(high_of(overlay, ranges[count - 1]), high_of(overlay, next)) < 0)
            ranges[count - 1].high = next.high;
    }
    *block_at(overlay, first, size) = (struct block){.ranges = ranges, .count = count};
}

/* Returns the size of the largest merged block that begins at `first` and does not go beyond `end`,
 * or 1. Counts a visit to the next larger block. */
static size_t visit(struct overlay *overlay, const struct row_read *read, size_t first, size_t end)
{
    size_t size = 1;
    for (; (first & size) == 0 && first + 2 * size <= end; size *= 2) {
        struct block *block = block_at(overlay, first, 2 * size);
        if (block->ranges != NULL) continue;
        if (++block->visits > VISITS_BEFORE_MERGE) merge(overlay, read, first, 2 * size);
        break;
    }
    return size;
}

/* Returns the range of a merged block that contains the key, or null. */
static const struct range *search(const struct overlay *overlay, struct block block,
                                  struct slice key)
{
    uint32_t begun = 0; /* So many ranges begin at or before the key. */
    for (uint32_t end = block.count; begun < end;) {
        const uint32_t middle = begun + (end - begun) / 2;
        if (slice_compare(low_of(overlay, block.ranges[middle]), key) <= 0)
            begun = middle + 1;
        else
            end = middle;
    }
    if (begun == 0) return NULL;
    const struct range *range = &block.ranges[begun - 1];
    return slice_compare(key, high_of(overlay, *range)) < 0 ? range : NULL;
}

/* ---- the deletions ---- */

size_t deletions_before(const struct overlay *overlay, size_t at)
{
    size_t count = 0, end = COUNT(overlay->deletions, deletion);
    if (end == 0 || at <= deletion_at(overlay, 0)->at) return 0;
    if (at > deletion_at(overlay, end - 1)->at) return end;
    while (count < end) {
        const size_t middle = count + (end - count) / 2;
        if (deletion_at(overlay, middle)->at < at)
            count = middle + 1;
        else
            end = middle;
    }
    return count;
}

bool deletions_find(struct overlay *overlay, const struct row_read *read, struct slice key,
                    size_t *first, size_t end, struct bounds *found)
{
    assert(end <= UINT32_MAX);
    while (*first < end) {
        read->expect(read->context, 1);
        const size_t size = visit(overlay, read, *first, end);
        struct range single;
        const struct range *range = search(overlay, ranges_of(overlay, *first, size, &single), key);
        *first += size;
        if (range == NULL) continue;
        found->low = deletion_at(overlay, range->low)->bounds.low;
        found->high = deletion_at(overlay, range->high)->bounds.high;
        return true;
    }
    return false;
}

void deletions_truncate(struct overlay *overlay, size_t at)
{
    while (overlay->deletions.size > 0 && LAST(overlay->deletions, deletion).at >= at) {
        const size_t end = COUNT(overlay->deletions, deletion);
        for (size_t size = 2; (end & (size - 1)) == 0; size *= 2) {
            struct block *block = block_at(overlay, end - size, size);
            memory_free(block->ranges);
            *block = (struct block){0};
        }
        overlay->deletions.size -= sizeof(struct deletion);
    }
}
