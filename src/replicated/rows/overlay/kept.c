/*
 * Keeps the map when the file gets changes, so that rows in constant use are not fetched again.
 *
 * A loaded row is always the row in the file at file.base. So the written versions are applied to
 * the loaded rows, as the writer has applied them to the file. If the map has anything that may
 * affect many rows, it is cleared instead.
 */
#include "replicated/rows/overlay/internal.h"

constexpr size_t KEPT_MAP_BYTES_MAX = 6u << 20;

/* A slot without a loaded row saves no lookup, and each write makes the scans pass it again. So the
 * map may have only as many of those as it has answered reads since the last write. */
static bool is_worth_keeping(const struct overlay *overlay)
{
    const struct map_usage *usage = &overlay->usage;
    return COUNT(overlay->slots, slot) - usage->loaded_count <= usage->hits &&
           overlay->bytes.size + usage->slot_bytes <= KEPT_MAP_BYTES_MAX;
}

static void apply_written(struct overlay *overlay, const struct version *version)
{
    struct slot *slot = slot_at(overlay, version->slot);
    slot->was_written = true;
    if (slot->loaded.size == 0 || version->kind == ROWS_ADD) return;
    overlay_set_loaded(overlay, slot, row_of_version(overlay, version));
}

void overlay_set_loaded(struct overlay *overlay, struct slot *slot, struct slice row)
{
    overlay->usage.loaded_count -= slot->loaded.size > 0;
    overlay->usage.loaded_count += row.size > 0;
    if (row.size > slot->capacity) {
        slot->loaded.offset = overlay->bytes.size;
        slot->capacity = (uint32_t)row.size;
        buffer_append_slice(&overlay->bytes, row);
    } else if (row.size > 0) {
        memcpy(overlay->bytes.data + slot->loaded.offset, row.data, row.size);
    }
    slot->loaded.size = row.size;
}

/* Applies the written versions, and numbers the others from 1 again. */
static void forget_written(struct overlay *overlay)
{
    struct buffer unwritten = {};
    size_t number = 0, written = 0;
    FOR_EACH (version, overlay->versions, version) {
        struct slot *slot = slot_at(overlay, version->slot);
        number++;
        if (version->at < overlay->first) {
            apply_written(overlay, version);
            written++;
        } else {
            version->previous = version->previous > written ? version->previous - written : 0;
            buffer_append(&unwritten, version, sizeof *version);
        }
        if (slot->newest == number) slot->newest = number - written;
    }
    buffer_deinit(&overlay->versions);
    overlay->versions = unwritten;
}

void overlay_keep_map(struct overlay *overlay)
{
    assert(overlay->mapped >= overlay->first); /* No written change is missed. */
    const bool may_keep = !has_wide_changes(overlay) && is_worth_keeping(overlay);
    if (may_keep) forget_written(overlay);
    if (!may_keep || !is_worth_keeping(overlay)) overlay_clear_map(overlay);
    overlay->usage.hits = 0;
    overlay->generation++;
}
