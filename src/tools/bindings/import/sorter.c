/* See sorter.h. An item is the sizes of its key and of its value, followed by their bytes. */
#include "tools/bindings/import/sorter.h"

#include <errno.h>
#include <stdlib.h>

constexpr size_t RUN_BYTES = 16u << 20;
constexpr size_t READ_BYTES = 32u << 10;
constexpr size_t HEAD_BYTES = 8;

struct entry {
    uint64_t prefix; /* the first bytes of the key, which decide most comparisons */
    const uint8_t *item;
};

struct run {
    off_t next, end;     /* of its unread part in the file */
    struct buffer bytes; /* what has been read of it */
    size_t at;           /* the offset in `bytes` after the item of `first` */
    struct entry first;  /* Its item is null at the end of the run. */
};

static struct slice key_of(const uint8_t *item)
{
    return slice_of(item + HEAD_BYTES, get_u32(item));
}

static size_t size_of(const uint8_t *item)
{
    return HEAD_BYTES + get_u32(item) + get_u32(item + 4);
}

static struct entry entry_of(const uint8_t *item)
{
    const struct slice key = key_of(item);
    struct entry entry = {.item = item};
    for (size_t i = 0; i < sizeof entry.prefix; i++)
        entry.prefix = entry.prefix << 8 | (i < key.size ? key.data[i] : 0);
    return entry;
}

static int compare_entries(const void *one, const void *other)
{
    const struct entry *a = one, *b = other;
    if (a->prefix != b->prefix) return a->prefix < b->prefix ? -1 : 1;
    return slice_compare(key_of(a->item), key_of(b->item));
}

/* ---- making runs ---- */

static void write_run(struct sorter *sorter)
{
    const struct slice items = buffer_slice(&sorter->items);
    buffer_clear(&sorter->items);
    if (items.size == 0 || sorter->failure != 0) return;
    if (sorter->file == nullptr && (sorter->file = tmpfile()) == nullptr) {
        sorter->failure = errno;
        return;
    }

    buffer_clear(&sorter->entries);
    for (size_t at = 0; at < items.size; at += size_of(items.data + at)) {
        const struct entry entry = entry_of(items.data + at);
        buffer_append(&sorter->entries, &entry, sizeof entry);
    }
    struct entry *entries = (void *)sorter->entries.data;
    const size_t count = sorter->entries.size / sizeof *entries;
    qsort(entries, count, sizeof *entries, compare_entries);

    const off_t start = ftello(sorter->file);
    const struct run run = {.next = start, .end = start + (off_t)items.size};
    buffer_append(&sorter->runs, &run, sizeof run);
    for (size_t i = 0; i < count; i++)
        fwrite(entries[i].item, size_of(entries[i].item), 1, sorter->file);
    if (fflush(sorter->file) != 0 || ferror(sorter->file)) sorter->failure = errno;
}

void sorter_add(struct sorter *sorter, struct slice key, struct slice value)
{
    uint8_t head[HEAD_BYTES];
    put_u32(head, (uint32_t)key.size);
    put_u32(head + 4, (uint32_t)value.size);
    buffer_append(&sorter->items, head, sizeof head);
    buffer_append_slice(&sorter->items, key);
    buffer_append_slice(&sorter->items, value);
    if (sorter->items.size >= RUN_BYTES) write_run(sorter);
}

/* ---- merging them ---- */

/* Moves run->first to the next item. */
static void advance(struct sorter *sorter, struct run *run)
{
    run->first.item = nullptr;
    while (run->bytes.size - run->at < HEAD_BYTES ||
           run->bytes.size - run->at < size_of(run->bytes.data + run->at)) {
        const size_t left = (size_t)(run->end - run->next);
        const size_t size = left < READ_BYTES ? left : READ_BYTES;
        if (size == 0) return;

        if (run->at > 0) buffer_consume(&run->bytes, run->at);
        buffer_reserve(&run->bytes, size);
        errno = EIO; /* if the file is too short */
        if (fseeko(sorter->file, run->next, SEEK_SET) != 0 ||
            fread(run->bytes.data + run->bytes.size, size, 1, sorter->file) != 1) {
            sorter->failure = errno;
            return;
        }
        run->at = 0;
        run->bytes.size += size;
        run->next += (off_t)size;
    }
    run->first = entry_of(run->bytes.data + run->at);
    run->at += size_of(run->first.item);
}

static bool precedes(const struct run *a, const struct run *b)
{
    return a->first.item && (!b->first.item || compare_entries(&a->first, &b->first) < 0);
}

static void sift_down(struct run *runs, size_t count, size_t at)
{
    for (size_t child; (child = 2 * at + 1) < count; at = child) {
        if (child + 1 < count && precedes(&runs[child + 1], &runs[child])) child++;
        if (!precedes(&runs[child], &runs[at])) return;
        const struct run moved = runs[at];
        runs[at] = runs[child];
        runs[child] = moved;
    }
}

struct slice sorter_next(struct sorter *sorter)
{
    write_run(sorter);
    struct run *runs = (void *)sorter->runs.data;
    const size_t count = sorter->runs.size / sizeof *runs;
    if (count == 0 || sorter->failure != 0) return (struct slice){};

    /* The first call reads the first item of every run, and later ones replace the one taken. */
    for (size_t i = sorter->is_merging ? 1 : count; i-- > 0;) {
        advance(sorter, &runs[i]);
        sift_down(runs, count, i);
    }
    sorter->is_merging = true;

    const uint8_t *item = runs[0].first.item;
    if (item == nullptr || sorter->failure != 0) return (struct slice){};
    return slice_from(slice_of(item, size_of(item)), HEAD_BYTES + key_of(item).size);
}

void sorter_deinit(struct sorter *sorter)
{
    struct run *runs = (void *)sorter->runs.data;
    for (size_t i = 0; i < sorter->runs.size / sizeof *runs; i++)
        buffer_deinit(&runs[i].bytes);
    if (sorter->file != nullptr) fclose(sorter->file);
    buffer_deinit(&sorter->items);
    buffer_deinit(&sorter->entries);
    buffer_deinit(&sorter->runs);
    *sorter = (struct sorter){};
}
