/*
 * Decides whether a command of `moonclave import` may run (replicated/request/import.h).
 *
 * An import is a series of commands, which were planned for one app and its data. A restore or a
 * recovery discards some of them, a deploy may convert them, another import may overwrite them, and
 * after a purge they could bring back erased data. Each of these events therefore ends the import:
 * its next command is rejected, so that it cannot report success.
 *
 * The newest import wins. The machine remembers those that have not ended, and locks the tables
 * that they replace (replicated/fsm/features/unfinished.c). It also rejects deploys, so a deploy
 * can only stop an import that has not begun.
 */
#include "replicated/replica/internal.h"

#include "replicated/request/import.h"

#include <stdio.h>

/* A restore skips 2^32 ids beyond the fence offset (offsets.h). That covers a counter of ids that
 * is up to this far above the offset, so a higher id must raise the offset itself. */
#define ID_LEAD_MAX (UINT64_C(1) << 31)
/* The import_index after `moonclave import --abandon`. No import begins at this log index. */
#define ABANDONED_INDEX INT64_MAX

static const char abandoned[] = "an operator has run `moonclave import --abandon`";

/* Returns the event that has ended the import, or null. */
static const char *obstacle(const struct system *system, const struct import_header *header)
{
    if (system->restored_index > header->since) return "a restore has replaced the data";
    if (!header->begins && system->import_index == ABANDONED_INDEX) return abandoned;
    if (!header->begins && system->import_index != header->since)
        return system->import_index == 0 ? "the cluster was recovered" : "another import has begun";
    if (system->app_index > header->since) return "a deploy has changed the app";
    if (system->purge_index > header->since) return "a purge has erased data";
    return NULL;
}

static enum error_code reject_ended(struct replica *replica, const char *event)
{
    char text[ERROR_TEXT_MAX];
    snprintf(text, sizeof text, "%s during this import", event);
    struct mp_map map = mp_map_begin(&replica->reply);
    mp_put_text(&map, "code", error_name(ERROR_CONFLICT));
    mp_put_text(&map, "message", text);
    /* This tells `moonclave import` that its tables are no longer locked. */
    if (event == abandoned) mp_put_text(&map, "reason", "abandoned");
    return ERROR_CONFLICT;
}

enum error_code import_admit(struct replica *replica)
{
    struct import_header header;
    if (!import_read_header(replica->entry.payload.bytes, &header)) return ERROR_OK;
    const char *event = obstacle(&replica->system, &header);
    if (event != NULL) return reject_ended(replica, event);

    if (header.last_id > replica->system.fence_offset + ID_LEAD_MAX &&
        header.last_id > header.fence)
        header.fence = header.last_id;
    if (header.fence >= IMPORT_FENCE_LIMIT)
        return outcome_reject(replica, ERROR_COMMAND_FAILED,
                              "an import's fence must be below 2^52");

    if (header.begins)
        system_set_import(&replica->system,
                          header.abandons ? ABANDONED_INDEX : replica->entry.index);
    /* A SELECT that has begun before the locks must not see the import's writes. */
    if (header.begins) replica->invalidations++;

    if (header.fence > 0) {
        system_pass_fence(&replica->system, header.fence);
        replica->invalidations++; /* ctx.epoch has changed. */
    }
    return ERROR_OK;
}
