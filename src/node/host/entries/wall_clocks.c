/*
 * The wall clocks of the members, which a leader uses to correct the replicated time
 * (entries/clock.c). Each response to an append carries the clock of its sender. Each append
 * carries the time of the majority, which all nodes use to check tokens.
 *
 * After its machine has slept or its wall clock has jumped forward, a node cannot trust the clocks
 * that it has heard, nor those in the messages that were on their way.
 */
#include "node/host/entries/internal.h"

#include "node/host/core/peers.h"

#include <stdio.h>
#include <stdlib.h>

#define OFF_US (HOST_CLOCK_OFF_MS * 1000)

/* ---- wrong clocks ---- */

/* Returns the time to compare clocks with: the replicated time, limited to the bounds of the
 * majority. */
static int64_t right_us(const struct host *host)
{
    const struct clock *clock = host->clock;
    int64_t time_us = clock_replicated_us(host);
    if (time_us < clock->min_us) return clock->min_us;
    return time_us > clock->max_us ? clock->max_us : time_us;
}

bool host_clock_off(const struct host *host, const char *id, int64_t *off_ms)
{
    const struct member *member = id != NULL ? member_find(host, id) : NULL;
    if (!host_is_leader(host) || !host->clock->asked) return false;
    if (id != NULL && (member == NULL || !member->clock.heard)) return false;
    int64_t shown_us = id != NULL ? member->clock.ahead_us : clock_replicated_us(host);
    *off_ms = (shown_us - right_us(host)) / 1000;
    return true;
}

void host_clock_text(int64_t off_ms, char *out, size_t size)
{
    static const struct {
        double seconds;
        const char *name;
    } units[] = {{31557600, "years"}, {86400, "days"}, {3600, "hours"}, {1, "s"}};
    double seconds = (double)llabs(off_ms) / 1000;
    size_t unit = 0;
    while (unit < 3 && seconds < 2 * units[unit].seconds)
        unit++;
    snprintf(out, size, "%.1f %s %s", seconds / units[unit].seconds, units[unit].name,
             off_ms < 0 ? "behind" : "ahead");
}

/* Logs once when a member's clock becomes wrong, and once when it is correct again. */
static void log_wrong_clocks(struct host *host)
{
    for (size_t i = 0; i < host->member_count; i++) {
        struct member *member = &host->members[i];
        int64_t off_ms = 0;
        char text[48];
        if (!host_clock_off(host, member->id.text, &off_ms)) continue;
        bool off = llabs(off_ms) > (member->clock_off ? HOST_CLOCK_OFF_MS / 2 : HOST_CLOCK_OFF_MS);
        if (off == member->clock_off) continue;
        member->clock_off = off;
        host_clock_text(off_ms, text, sizeof text);
        if (off)
            host_log(host, LOG_LEVEL_WARN,
                     "%s has a clock that is %s: check its time synchronisation (NTP)",
                     member->id.text, text);
        else
            host_log(host, LOG_LEVEL_INFO, "%s has the right time again", member->id.text);
    }
}

/* ---- reading the clocks ---- */

/* A delayed message makes a clock look slow, so the reading that is furthest ahead in each election
 * timeout is used. */
static void read_clock(struct host *host, struct member *member, uint64_t wall_ms)
{
    struct clock_reading *clock = &member->clock;
    int64_t ahead_us = clock_offset_us(host, wall_ms);
    if (!clock->heard || ahead_us > clock->next_us) clock->next_us = ahead_us;
    bool over = host->now_us >= clock->until_us;
    if (!clock->heard || over || ahead_us > clock->ahead_us) clock->ahead_us = clock->next_us;
    if (over) {
        clock->next_us = ahead_us;
        clock->until_us = host->now_us + timeouts_us(host, 1);
    }
    clock->heard = true;
}

/* Sets the bounds from the voters' clocks. If too few are known, returns false and keeps the
 * bounds. */
static bool ask_majority(struct host *host)
{
    struct clock *clock = host->clock;
    size_t voters = 0, heard = 0;
    for (size_t i = 0; i < host->member_count; i++) {
        voters += host->members[i].votes;
        heard += host->members[i].votes && host->members[i].clock.heard;
    }
    if (heard <= voters / 2) return false;

    /* If the clocks of a majority are right, the true time is between these two bounds. */
    clock->min_us = INT64_MIN;
    clock->max_us = INT64_MAX;
    for (size_t i = 0; i < host->member_count; i++) {
        size_t reached = 0, not_passed = 0;
        int64_t ahead_us = host->members[i].clock.ahead_us;
        for (size_t j = 0; j < host->member_count; j++) {
            const struct member *other = &host->members[j];
            if (!other->votes || !other->clock.heard) continue;
            reached += other->clock.ahead_us >= ahead_us;
            not_passed += other->clock.ahead_us <= ahead_us;
        }
        if (reached > voters / 2 && ahead_us > clock->min_us) clock->min_us = ahead_us;
        if (not_passed > voters / 2 && ahead_us < clock->max_us) clock->max_us = ahead_us;
    }
    return true;
}

static void check_clocks(struct host *host)
{
    struct clock *clock = host->clock;
    struct member *own = member_find(host, host->identity.id);
    bool was_set = host->time_known;
    clock->check_us = retry_at(host);

    if (own != NULL) {
        own->clock.heard = false; /* this node's own reading is exact */
        read_clock(host, own, host->ports.wall_ms(host->ports.context));
    }

    if (ask_majority(host)) {
        clock_correct(host);
        clock_note_wall(host, right_us(host));
        log_wrong_clocks(host);
    } else if (own != NULL) {
        host->time_known =
            host->time_known || llabs(own->clock.ahead_us - clock_replicated_us(host)) <= OFF_US;
    }

    if (host->time_known != was_set) resume_requests(host);
}

static void forget_clocks(struct host *host)
{
    host->time_known = false;
    for (size_t i = 0; i < host->member_count; i++)
        host->members[i].clock = (struct clock_reading){0};
}

void wall_clocks_begin_leading(struct host *host)
{
    forget_clocks(host);
    host->clock->asked = false;
    host->clock->far_since_us = 0;
    host->apply->timers.pacing = host->clock->outages.entry = 0;
    host->clock->outages.checked = false;
}

/* A new leader does not put off its first comparison, which gives a new cluster its date. */
static bool own_clock_has_jumped(const struct host *host)
{
    const struct member *own = host_is_leader(host) ? member_find(host, host->identity.id) : NULL;
    return own != NULL && own->clock.heard && host->clock->asked &&
           clock_offset_us(host, host->ports.wall_ms(host->ports.context)) >
               own->clock.ahead_us + CLOCK_STALE_US;
}

static void notice_jump(struct host *host)
{
    struct clock *clock = host->clock;
    const bool has_slept = clock->slept_us != host->slept_us;
    if (!has_slept && !own_clock_has_jumped(host)) return;
    forget_clocks(host);
    if (has_slept) clock->asked = false;
    clock->slept_us = host->slept_us;
    clock->check_us = 0;
    /* Machines are slow after a sleep. A jump of one clock must not cause an outage. */
    clock->jumped_until_us = host->now_us + timeouts_us(host, 1) / (has_slept ? 1 : 4);
}

/* Returns true if the clock in a message may have been read before a sleep or a jump. */
static bool is_outdated(const struct host *host, uint64_t wall_ms)
{
    const struct clock *clock = host->clock;
    return (clock->slept_us != host->slept_us || host->now_us < clock->jumped_until_us) &&
           wall_ms + HOST_CLOCK_OFF_MS < host->ports.wall_ms(host->ports.context);
}

void wall_clocks_poll(struct host *host)
{
    clock_follow(host);
    notice_jump(host);
    bool due = !host->clock->asked || host->now_us >= host->clock->check_us;
    if (host_is_leader(host) && due && !rewind_is_pending(host)) check_clocks(host);
    outages_poll(host);
}

void wall_clocks_on_result(struct host *host, const struct raft_message *message)
{
    struct member *member = member_find(host, message->from.text);
    if (host->role != RAFT_LEADER || message->term != host->term || member == NULL) return;
    if (!is_outdated(host, message->append_result.clock_ms))
        read_clock(host, member, message->append_result.clock_ms);
}

void wall_clocks_on_append(struct host *host, const struct raft_message *message)
{
    if (message->term != host->term || message->append.clock_ms == 0) return;
    if (is_outdated(host, message->append.clock_ms)) return;
    clock_note_wall(host, clock_offset_us(host, message->append.clock_ms));
    outages_on_append(host);
}
