/*
 * Versions of the app: the bundle that nodes are started with, and those that may follow it. All
 * have different bytes; some have the same number, some do not load, some fail to migrate.
 *
 * For the C machine, versions differ only in an fsm.lua that nothing runs; their kind says how they
 * behave (registers.c). For an app that keeps the workload's contract, a version is the app with
 * its fsm.lua wrapped: the result gets another version number, and a migrate and rollbacks that
 * rewrite the whole state. The first line is not broken, so that line numbers stay the same.
 */
#include "native/sim/extension.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "replicated/vm/bundle.h"

#include <assert.h>
#include <string.h>

#define FILES_MAX 64
#define TWICE     300 /* permille: two deploys at once, perhaps through two nodes */
#define AGAIN     250 /* permille: the last deploy again */
#define UNSURE    600 /* permille: the last deploy again, if its outcome is unknown */

/* The versions after the first one, whose number is 1. */
static const struct {
    int64_t number;
    enum sim_version_kind kind;
    const char *body; /* of an app: follows its own code */
} rows[] = {
    {2, VERSION_SOUND, "migrate(function(state) return state end)\n"},
    {3, VERSION_SOUND,
     "migrate(function(state) local copy = {} for k, v in pairs(state) do copy[k] = v end return "
     "copy end)\n"},
    {3, VERSION_SOUND,
     "migrate(function(state) return state end) -- 3 again, for it was not good enough\n"},
    {4, VERSION_ONE_WAY, "migrate(function(state) return state end)\n"},
    {5, VERSION_BROKEN, "error 'it does not load'\n"},
    {6, VERSION_FAILS,
     "migrate(function(state) state.registers = {} state.version = 0 error 'half way' end)\n"},
    {7, VERSION_PICKY,
     "migrate(function(state)\n"
     "  if state.version % 2 == 1 then state.version = 0 error 'it is odd' end\n"
     "  return state\n"
     "end)\n"},
};

/* Shared by all: gives every register a form, and counts migrations and rollbacks. There is no way
 * back to version 1. The state records its version, so a conversion fails if it is repeated or
 * left out. */
static const char common[] =
    "local function convert(state, from, to)\n"
    "  assert((state.form or 1) == from, 'the state has the form of another version')\n"
    "  for _, register in pairs(state.registers) do register.form = to end\n"
    "  state.form, state.migrations = to, ((state.migrations or 0) * 31 + from) % 1000003\n"
    "  return state\n"
    "end\n"
    "fsm.rollback = {}\n"
    "for from = 3, fsm.version do\n"
    "  fsm.rollback[from] = function(state) return convert(state, from, from - 1) end\n"
    "end\n"
    "local function migrate(rest)\n"
    "  function fsm.migrate(state, from) return rest(convert(state, from, fsm.version)) end\n"
    "end\n";

static void make_own(struct sim *sim, size_t row);
static void make_of_app(struct sim *sim, size_t row);

void versions_prepare(struct sim *sim)
{
    bool app = sim->options.bundle.size > 0;
    /* for the host; the C machine does not read it */
    struct bundle_source first = {"fsm.lua", slice_text("return { commands = {}, queries = {} }")};
    if (!app) bundle_make(&first, 1, &sim->bundle);
    versions_add(sim, buffer_slice(&sim->bundle));
    sim->extra->deploys.bundles[0].always_loads = !app;
    sim->extra->versions[1] =
        /* no version has a rollback to the app itself */
        (struct app_version){1, app ? VERSION_ONE_WAY : VERSION_SOUND};
    for (size_t row = 0; sim->extra->drawn.deploys_us > 0 && row < sizeof rows / sizeof *rows;
         row++) {
        if (app)
            make_of_app(sim, row);
        else
            make_own(sim, row);
    }
}

static void note(struct sim *sim, size_t row, struct bundle_source *files, size_t count)
{
    struct buffer bytes = {0};
    bundle_make(files, count, &bytes);
    unsigned version = versions_add(sim, buffer_slice(&bytes));
    assert(version <= EXTENSION_VERSIONS);
    sim->extra->deploys.bundles[version - 1].always_loads = rows[row].kind == VERSION_SOUND;
    sim->extra->versions[version] = (struct app_version){rows[row].number, rows[row].kind};
    buffer_deinit(&bytes);
}

static void make_own(struct sim *sim, size_t row)
{
    struct buffer text = {0};
    buffer_append_format(&text, "return { version = %d, commands = {}, queries = {} } -- %zu",
                         (int)rows[row].number, row);
    struct bundle_source file = {"fsm.lua", buffer_slice(&text)};
    note(sim, row, &file, 1);
    buffer_deinit(&text);
}

static void make_of_app(struct sim *sim, size_t row)
{
    struct slice listed = {0}, path, contents;
    struct bundle_source files[FILES_MAX];
    char *paths[FILES_MAX];
    size_t count = 0;
    struct buffer text = {0};
    (void)mp_map_get(sim->options.bundle, "files", &listed);
    struct mp_reader reader = mp_reader_of(listed);
    (void)mp_read_map(&reader, &(uint32_t){0});
    for (;
         count < FILES_MAX && mp_read_string(&reader, &path) && mp_read_string(&reader, &contents);
         count++) {
        paths[count] = memory_alloc(path.size + 1);
        memcpy(paths[count], path.data, path.size);
        paths[count][path.size] = '\0';
        bool own = strcmp(paths[count], "fsm.lua") == 0;
        if (own) {
            buffer_append_text(&text, "local fsm = (function(...) ");
            buffer_append_slice(&text, contents);
            buffer_append_format(&text, "\nend)(...)\nfsm.version = %d\n%s%sreturn fsm\n",
                                 (int)rows[row].number, common, rows[row].body);
        }
        files[count] = (struct bundle_source){paths[count], contents};
    }
    for (size_t i = 0; i < count; i++) {
        if (strcmp(files[i].path, "fsm.lua") == 0) files[i].contents = buffer_slice(&text);
    }
    note(sim, row, files, count);
    for (size_t i = 0; i < count; i++)
        memory_free(paths[i]);
    buffer_deinit(&text);
}

/* ---- who deploys them ---- */

/* Draws any version, also the first one again. */
static void choose(struct sim *sim, struct sim_deploy *what)
{
    struct sim_deploys *deploys = &sim->extra->deploys;
    const struct sim_switch *now = deploys_after(sim, sim->history.applied);
    bool again = world_chance(sim, STREAM_DEPLOYS, deploys->unsure ? UNSURE : AGAIN);
    unsigned version = 1 + (unsigned)world_draw(sim, STREAM_DEPLOYS, deploys->bundle_count);
    unsigned other = 1 + (unsigned)world_draw(sim, STREAM_DEPLOYS, deploys->bundle_count);
    uint64_t way = world_draw(sim, STREAM_DEPLOYS, 10);
    if (again && sim->extra->last_deploy.version != 0) {
        COUNT(sim, deploys_again);
        *what = sim->extra->last_deploy;
        return;
    }
    *what = (struct sim_deploy){.version = version, .any = way < 4};
    if (what->any) return;
    what->replaces = way >= 8 ? versions_at(sim, other)->hash
                     : now    ? versions_at(sim, now->version)->hash
                              : 0;
}

void versions_begin(struct sim *sim)
{
    if (sim->extra->drawn.deploys_us == 0) return;
    uint64_t delay_us = world_draw(sim, STREAM_DEPLOYS, sim->extra->drawn.deploys_us);
    world_push(&sim->world, delay_us, EVENT_EXTENSION, 0)->number = EXTENSION_DEPLOY;
}

void versions_on_event(struct sim *sim)
{
    if (sim->phase != PHASE_SAFETY) return;
    bool twice = world_chance(sim, STREAM_DEPLOYS, TWICE);
    for (unsigned i = 0; i < 1u + twice; i++) {
        struct sim_deploy what;
        choose(sim, &what);
        if (!sim_admin_send_anywhere(sim, STREAM_DEPLOYS,
                                     (struct sim_admin_request){ACTION_DEPLOY, .deploy = what}))
            continue;
        COVER(sim, deploys_asked);
        sim->extra->last_deploy = what;
        sim->extra->deploys.unsure = false;
    }
    versions_begin(sim);
}
