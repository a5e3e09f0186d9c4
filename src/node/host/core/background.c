/*
 * Long calls of the machine. The event loop must send heartbeats, votes and acknowledgements
 * whatever a script does. So a call may take only FOREGROUND_STEPS steps on the loop. If it needs
 * more, the machine rolls it back, and the host repeats it on another thread (ports.background).
 * Short calls pay nothing for this, and a long call repeats a few milliseconds of work.
 *
 * Meanwhile the machine is busy: nothing is applied, no query runs, and snapshots and audits pause.
 * The status shows the machine as it was before the call.
 *
 * The other thread then owns the machine, its state, the reply buffer and the read sets of live
 * queries. Code that uses any of them must test machine_busy first; the simulator checks that.
 * Raft, proposals and membership continue. The call is interrupted when its query has ended, when
 * the node stops, and when a snapshot replaces the state.
 *
 * An entry that cannot read a row even in the background is suspended. The machine stays busy, and
 * sql/reads.c resumes the call when the file may be able to answer.
 */
#include "node/host/core/core.h"

#include <assert.h>

#define FOREGROUND_STEPS 250000 /* from 1 ms of plain Lua to 10 ms of writes to the state */
/* a time limit for calls whose steps are unusually slow, as with keys that collide in a table */
#define FOREGROUND_US 20000

static void set_run_limits(struct host *host, struct machine_run_limits limits)
{
    if (host->machine.set_run_limits != NULL && host->ports.background != NULL)
        host->machine.set_run_limits(host->machine.context, limits);
}

void background_init(struct host *host)
{
    set_run_limits(
        host, (struct machine_run_limits){.steps_max = FOREGROUND_STEPS, .us_max = FOREGROUND_US});
}

static void run(void *job)
{
    struct host *host = job;
    host->background.code = host->background.call->run(host);
}

void background_start(struct host *host, const struct machine_call *call,
                      struct machine_figures figures)
{
    struct background *background = &host->background;
    assert(!machine_busy(host));
    background->call = call;
    background->figures = figures;
    background->began_us = host_now(host);
    atomic_store(&background->interrupt, false);
    host->counters.long_calls++;
    set_run_limits(host, (struct machine_run_limits){.interrupt = &background->interrupt});
    background->is_suspended = true;
    if (host->ports.background != NULL) background_resume(host);
}

/* A crash while an entry is suspended is not that entry's fault. */
static void set_suspended(struct host *host, bool is_suspended)
{
    host->background.is_suspended = is_suspended;
    if (applying_long(host) && host->ports.applying != NULL)
        host->ports.applying(host->ports.context, is_suspended ? 0 : host->replica.applied + 1);
}

void background_resume(struct host *host)
{
    assert(host->background.is_suspended);
    set_suspended(host, false);
    if (host->ports.background != NULL) {
        host->ports.background(host->ports.context, run, host);
    } else {
        run(host);
        background_done(host);
    }
}

void background_done(struct host *host)
{
    struct background *background = &host->background;
    const struct machine_call *call = background->call;
    assert(call != NULL);
    if (background_lacked_rows(host) && !call->query) {
        set_suspended(host, true);
        return;
    }
    background->is_suspended = false;
    background->call = NULL;
    background_init(host);
    if (background->ends_snapshot) machine_end_snapshot(host);
    host_now(host);
    call->ended(host, background->code);
}

bool background_lacked_rows(const struct host *host)
{
    return host->background.code == ERROR_TIMEOUT && !atomic_load(&host->background.interrupt);
}

void background_interrupt(struct host *host)
{
    atomic_store(&host->background.interrupt, true);
}

void background_abandon(struct host *host)
{
    if (!machine_busy(host)) return;
    background_interrupt(host);
    if (!host->background.is_suspended) host->ports.background_wait(host->ports.context);
    if (host->background.code != ERROR_INTERNAL) host->background.code = ERROR_TIMEOUT;
    background_done(host);
}

void machine_end_snapshot(struct host *host)
{
    host->background.ends_snapshot = machine_busy(host);
    if (!machine_busy(host)) host->machine.snapshot_end(host->machine.context);
}

bool host_machine_busy(const struct host *host)
{
    return machine_busy(host);
}

struct machine_figures machine_figures(const struct host *host)
{
    const struct machine *machine = &host->machine;
    if (machine_busy(host)) return host->background.figures;
    if (!host->replica.app_loaded) return (struct machine_figures){0};
    return (struct machine_figures){
        .hash = machine->hash(machine->context),
        .bytes = machine->bytes != NULL ? machine->bytes(machine->context) : 0,
        .pending = machine->pending != NULL ? machine->pending(machine->context)
                                            : (struct machine_pending){0},
    };
}
