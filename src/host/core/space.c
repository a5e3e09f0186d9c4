/* The arithmetic of the disk plan. See space.h. */
#include "host/core/space.h"

#include "raft/entry.h"

/* an entry may be in the WAL and in the database, or in the log and in the next snapshot */
#define LOG_FACTOR 2

static uint64_t less(uint64_t from, uint64_t amount)
{
    return from > amount ? from - amount : 0;
}

/* The margin is the store's overhead, the floor, and the least room with which the log works
 * well. */
uint64_t host_disk_needed(uint64_t snapshot_bytes, uint64_t overhead_bytes)
{
    return 2 * snapshot_bytes + snapshot_bytes / 8 + 2 * overhead_bytes;
}

/* The two snapshots and the eighth of host_disk_needed are 17 / 8 of a snapshot. */
uint64_t space_size_max(const struct space *space, uint64_t total)
{
    return less(total, 2 * space->disk.overhead_bytes) / 17 * 8;
}

/* An overdraft may use half of the margin that host_disk_needed has above space_holds. */
uint64_t space_overdraft_max(const struct space *space)
{
    return space->size_max + space->size_max / 32 + space->disk.overhead_bytes / 4;
}

bool space_holds(const struct space *space, uint64_t total)
{
    return total >= 2 * space->low + space->disk.overhead_bytes;
}

bool space_holds_log(const struct space *space, uint64_t total, uint64_t log_bytes)
{
    return space_holds(space, less(total, log_bytes));
}

uint64_t space_pending_max(const struct space *space, uint64_t total)
{
    return less(total, 2 * space->high + space->disk.overhead_bytes) / LOG_FACTOR;
}

uint64_t space_log_max(const struct space *space, uint64_t total)
{
    return less(total, 2 * space->low + space->disk.overhead_bytes) / 2;
}

uint64_t space_total(const struct space *space)
{
    return space->disk.free_bytes + space->disk.log_bytes + space->disk.snapshot_bytes;
}

uint64_t space_free(const struct space *space)
{
    return less(space->disk.free_bytes,
                LOG_FACTOR * space->unmeasured.log + space->unmeasured.snapshots);
}

uint64_t space_older(const struct space *space)
{
    return less(space->disk.snapshot_bytes + space->unmeasured.snapshots, space->newest);
}

/* Each entry that is not applied yet may add its bytes to the next snapshot. Older snapshots count
 * as a part of the reserve, because they can be deleted before the next one begins. The floor is
 * half of the store's overhead, and a 32nd of the next snapshot. */
uint64_t space_room(const struct space *space)
{
    uint64_t next = space->high + space->unapplied.older + space->unapplied.newer;
    if (next < space->offered) next = space->offered;
    uint64_t reserve =
        space->taking ? less(space->begun.size, space->written) : less(next, space_older(space));
    return less(space_free(space), reserve + space->disk.overhead_bytes / 2 + next / 32);
}

uint64_t space_log_min(const struct space *space)
{
    return space->disk.overhead_bytes / 16 + space->low / 128;
}

/* A snapshot may take a part of the floor. The rest is for the store's own work, such as a
 * checkpoint. A small snapshot needs less, so that it can still end a shortage. */
bool space_fits(const struct space *space, uint64_t size, uint64_t freed)
{
    uint64_t margin = space->disk.overhead_bytes / 3 < size ? space->disk.overhead_bytes / 3 : size;
    return !space->known || size + margin <= space_free(space) + freed;
}

/* Added weight may be as large in the snapshot as in memory (long strings), or a tenth of that
 * (small records). */
void space_estimate(struct space *space, uint64_t weight)
{
    const struct space_sample *sample = &space->sample;
    space->weight = weight;
    if (weight >= sample->weight) {
        space->low = sample->size;
        space->high = sample->size + (weight - sample->weight);
    } else {
        space->low = (uint64_t)((double)sample->size * ((double)weight / (double)sample->weight));
        space->high = weight < sample->size ? weight : sample->size;
        if (space->high < space->low) space->high = space->low;
    }
}

/* What was added since the last snapshot is expected to be like what that snapshot holds. */
uint64_t space_needed(const struct space *space)
{
    const struct space_sample *sample = &space->sample;
    double ratio =
        sample->weight > sample->size ? (double)sample->size / (double)sample->weight : 1;
    uint64_t size = space->low + (space->weight > sample->weight
                                      ? (uint64_t)((double)(space->high - space->low) * ratio)
                                      : 0);
    if (size < space->offered) size = space->offered;
    return host_disk_needed(size, space->disk.overhead_bytes) + space->tables_reserve;
}

/* A command can make the state grow by far more than its own size, so the next snapshot may no
 * longer fit beside the log. The node then needs space for that log too, since only a snapshot
 * makes it shorter. */
struct limit_use space_limit(const struct space *space)
{
    if (!space->known) return (struct limit_use){0};
    bool blocked = !space->taking && space->keep == RAFT_KEEP_NOTHING &&
                   !space_fits(space, space->low, space_older(space));
    return (struct limit_use){space_needed(space) + (blocked ? space->disk.log_bytes : 0),
                              space_total(space)};
}

/* Seven eighths of the room are given out as the snapshot advances. So entries slow down evenly,
 * and none waits for most of a snapshot. */
static uint64_t withheld(const struct space *space)
{
    if (!space->taking || space->written >= space->begun.size) return 0;
    double left = 1 - (double)space->written / (double)space->begun.size;
    return (uint64_t)((double)space->begun_room * left * 7 / 8);
}

/* When waiting has not helped, few entries go on at a time as long as the next snapshot fits, so
 * that it gets its turn before they have taken its space. */
size_t space_admit(struct space *space, const struct raft_entry *entries, size_t count,
                   uint64_t pending)
{
    if (!space->known) return count;
    uint64_t room = less(space_room(space), withheld(space)), bytes = 0;
    for (size_t i = 0; i < count; i++) {
        bytes += raft_entry_size(&entries[i]);
        if (LOG_FACTOR * bytes <= room) continue;
        bool few = pending + bytes <= space_log_min(space) || (i == 0 && pending == 0);
        if (!space->waits && (few || !space_fits(space, space->low, 0))) continue;
        space->wanted = i == 0 ? LOG_FACTOR * bytes : 0;
        return i;
    }
    space->wanted = 0;
    return count;
}
