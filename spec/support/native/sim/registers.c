/*
 * The small, fast C machine of the simulator's extension (workload.c).
 *
 * Registers are kept in the form of the version that wrote them: chain and last value are masked
 * with a value that depends on its number (0 for the first one). Code reads with its own mask, so
 * code over another version's state gives wrong answers. It also mixes into the chain a number
 * drawn when it was loaded, as an app does with `local drawn = math.random()` at its top.
 *
 * The level after this program's oldest one changes one outcome: a command leaves another chain in
 * its register. A node that runs a command at the wrong level therefore diverges (faults/levels.c).
 */
#include "native/sim/extension.h"

#include "base/hash.h"
#include "base/level.h"
#include "base/memory.h"
#include "base/msgpack/mp.h"

#include <string.h>

struct registers {
    struct sim_node *node;
    struct code {
        int64_t number; /* of its version */
        uint64_t drawn; /* when it was loaded */
    } own;
    uint64_t level;
    int64_t form;        /* the state's: the number of the version that wrote it */
    uint64_t migrations; /* a hash of all its migrations */
    uint64_t version;    /* index of the last command that changed the state */
    struct slot {
        uint64_t count, last, chain;
    } registers[EXTENSION_KEYS];
    uint64_t hash;
    struct buffer image;  /* of a snapshot being taken or restored */
    size_t given;         /* bytes already returned */
    bool ended;           /* the image is complete */
    struct buffer staged; /* a backup that is being received */
    bool staged_whole;
};

static bool read_registers(struct registers *machine, struct slice bytes);
static uint64_t register_hash(uint64_t key, const struct slot *entry);
static uint64_t form_hash(const struct registers *machine);
static uint64_t form_mask(int64_t number);
static void run_code(struct registers *machine, const struct machine_entry *entry,
                     unsigned version);
static void make_over(struct registers *machine, int64_t number, raft_index index);
static bool body_arguments(struct slice body, const char *name, struct slice *arguments);

static void machine_configure(void *context, const struct settings *settings)
{
    struct registers *machine = context;
    machine->level = settings->level;
}

static enum error_code machine_load(void *context, const struct machine_entry *entry,
                                    struct slice bundle, struct slice config, struct error *error)
{
    struct registers *machine = context;
    (void)config, (void)error;
    memset(machine->registers, 0, sizeof machine->registers);
    machine->version = 0;
    machine->hash = 0;
    machine->form = 1;
    machine->migrations = 0;
    run_code(machine, entry, versions_find(machine->node->sim, bundle));
    return ERROR_OK;
}

/* The first version draws nothing, so that runs without deploys are unchanged. */
static void run_code(struct registers *machine, const struct machine_entry *entry, unsigned version)
{
    const struct sim *sim = machine->node->sim;
    machine->own.number = sim->extra->versions[version].number;
    machine->own.drawn = version > 1 ? hash_pair(entry->seed, entry->index) : 0;
}

static enum error_code upgrade(struct registers *machine, const struct machine_entry *entry,
                               struct slice bundle, struct machine_versions *versions,
                               struct error *error)
{
    const struct sim *sim = machine->node->sim;
    unsigned found = versions_find(sim, bundle);
    const struct app_version *next = found > 0 ? &sim->extra->versions[found] : NULL;
    *versions = (struct machine_versions){.from = machine->own.number};
    if (!next || next->kind == VERSION_BROKEN)
        return error_set(error, ERROR_SCRIPT, "it does not load");
    versions->to = next->number;
    if (next->kind == VERSION_ONE_WAY && versions->from > versions->to)
        return error_set(error, ERROR_SCRIPT, "there is no way back from version %d",
                         (int)versions->from);
    bool odd = next->kind == VERSION_PICKY && machine->version % 2 == 1;
    if (next->number != machine->own.number && (next->kind == VERSION_FAILS || odd))
        return error_set(error, ERROR_SCRIPT, "migrate from version %d: it fails",
                         (int)machine->own.number);
    if (next->number != machine->own.number) make_over(machine, next->number, entry->index);
    run_code(machine, entry, found);
    return ERROR_OK;
}

/* An upgrade may be the entry that crashes every node. */
static enum error_code machine_upgrade(void *context, const struct machine_entry *entry,
                                       struct slice bundle, struct machine_versions *versions,
                                       struct error *error)
{
    struct registers *machine = context;
    enum error_code code = upgrade(machine, entry, bundle, versions, error);
    return crash_loop_kills_deploy(machine->node, entry->index) ? ERROR_INTERNAL : code;
}

/* Changes the form of all registers, and records that, so that a second change would show. */
static void make_over(struct registers *machine, int64_t number, raft_index index)
{
    uint64_t masks = form_mask(machine->own.number) ^ form_mask(number);
    uint64_t way = (uint64_t)machine->own.number << 32 ^ (uint64_t)number;
    machine->migrations = hash_pair(machine->migrations ^ index, way);
    machine->form = number;
    machine->hash = machine->version + form_hash(machine);
    for (unsigned key = 0; key < EXTENSION_KEYS; key++) {
        struct slot *slot = &machine->registers[key];
        if (slot->count > 0) slot->chain ^= masks;
        if (slot->count > 0) slot->last ^= masks;
        machine->hash += register_hash(key, slot);
    }
}

static enum error_code machine_apply(void *context, const struct machine_entry *entry,
                                     struct slice body, struct buffer *reply)
{
    struct registers *machine = context;
    struct slice arguments;
    uint64_t value, key, mask = form_mask(machine->own.number);
    if (!body_arguments(body, "append", &arguments) || !mp_get_u64(arguments, "value", &value) ||
        !mp_get_u64(arguments, "key", &key) || key >= EXTENSION_KEYS) {
        reply_write_error(reply, ERROR_BAD_REQUEST, NULL);
        return ERROR_BAD_REQUEST;
    }
    /* a value is its operation's number */
    if (crash_loop_kills(machine->node, entry, value)) return ERROR_INTERNAL;
    if (entry->seed % 1000 < machine->node->sim->extra->plan.busy) {
        struct mp_map rejection = mp_map_begin(reply);
        mp_put_text(&rejection, "code", "rate_limited");
        mp_put_u64(&rejection, "status", 429);
        /* last, because divergence_spoil changes the last byte */
        mp_put_text(&rejection, "text", "try again");
        return ERROR_REJECTED;
    }
    struct slot *slot = &machine->registers[key];
    uint64_t chain = slot->count > 0 ? slot->chain ^ mask : 0;
    if (machine->level > level_oldest()) {
        chain = hash_pair(chain, machine->level);
        if (machine->node->sim->extra->options.levels)
            COUNT(machine->node->sim, levels_new_outcomes);
    }
    machine->hash -= register_hash(key, slot) + machine->version;
    slot->count++;
    slot->last = value ^ mask;
    slot->chain = hash_pair(chain, value ^ machine->own.drawn) ^ mask;
    machine->version = entry->index;
    machine->hash += register_hash(key, slot) + machine->version;
    struct mp_map map = mp_map_begin(reply);
    mp_put_u64(&map, "count", slot->count);
    mp_put_u64(&map, "index", entry->index);
    return ERROR_OK;
}

static enum error_code machine_query(void *context, struct slice body, struct buffer *reply)
{
    struct registers *machine = context;
    struct slice arguments;
    uint64_t key;
    if (!body_arguments(body, "get", &arguments) || !mp_get_u64(arguments, "key", &key) ||
        key >= EXTENSION_KEYS) {
        reply_write_error(reply, ERROR_BAD_REQUEST, NULL);
        return ERROR_BAD_REQUEST;
    }
    const struct slot *slot = &machine->registers[key];
    mp_write_map(reply, 3);
    mp_write_text(reply, "count");
    mp_write_u64(reply, slot->count);
    mp_write_text(reply, "last");
    mp_write_u64(reply, slot->count > 0 ? slot->last ^ form_mask(machine->own.number) : 0);
    mp_write_text(reply, "version");
    mp_write_u64(reply, machine->version);
    return ERROR_OK;
}

static uint64_t machine_hash(void *context)
{
    const struct registers *machine = context;
    return machine->hash;
}

static void machine_encode(void *context, struct buffer *out)
{
    const struct registers *machine = context;
    bool made_over = machine->migrations != 0; /* else the bytes are as without versions */
    mp_write_array(out, 3 * EXTENSION_KEYS + (made_over ? 3 : 1));
    for (unsigned key = 0; key < EXTENSION_KEYS; key++) {
        mp_write_u64(out, machine->registers[key].chain);
        mp_write_u64(out, machine->registers[key].count);
        mp_write_u64(out, machine->registers[key].last);
    }
    mp_write_u64(out, machine->version);
    if (!made_over) return;
    mp_write_u64(out, (uint64_t)machine->form);
    mp_write_u64(out, machine->migrations);
}

/* The state is small: it is encoded at once and returned in pieces. */
static uint64_t machine_snapshot_begin(void *context)
{
    struct registers *machine = context;
    buffer_clear(&machine->image);
    machine_encode(machine, &machine->image);
    machine->given = 0;
    return machine->hash;
}

static bool machine_snapshot_step(void *context, size_t work_max, struct buffer *out)
{
    struct registers *machine = context;
    size_t left = machine->image.size - machine->given, size = work_max < left ? work_max : left;
    size_t max = machine->node->sim->plan.snapshot_step; /* so that other events come in between */
    if (size > max) size = max;
    buffer_append(out, machine->image.data + machine->given, size);
    machine->given += size;
    return machine->given < machine->image.size;
}

static void machine_snapshot_end(void *context)
{
    struct registers *machine = context;
    buffer_clear(&machine->image);
}

static enum error_code machine_restore_begin(void *context, const struct machine_entry *entry,
                                             struct slice bundle, struct error *error)
{
    struct registers *machine = context;
    (void)error;
    memset(machine->registers, 0, sizeof machine->registers);
    machine->version = 0;
    machine->hash = 0;
    run_code(machine, entry, versions_find(machine->node->sim, bundle));
    machine->ended = false;
    buffer_clear(&machine->image);
    return ERROR_OK;
}

/* The state is one msgpack value, so its end shows in the bytes. */
static enum error_code feed(struct buffer *bytes, bool *whole, struct slice more, size_t *used)
{
    *used = 0;
    while (!*whole && *used < more.size) {
        buffer_append_byte(bytes, more.data[(*used)++]);
        struct mp_reader reader = mp_reader_of(buffer_slice(bytes));
        *whole = mp_skip(&reader, NULL);
    }
    return ERROR_OK;
}

static enum error_code machine_restore_feed(void *context, struct slice bytes, size_t *used,
                                            struct error *error)
{
    struct registers *machine = context;
    (void)error;
    return feed(&machine->image, &machine->ended, bytes, used);
}

static enum error_code machine_restore_finish(void *context, const struct machine_entry *entry,
                                              uint64_t hash, struct error *error)
{
    struct registers *machine = context;
    (void)entry;
    bool sound = read_registers(machine, buffer_slice(&machine->image));
    buffer_clear(&machine->image);
    if (sound && machine->hash == hash) return ERROR_OK;
    return error_set(error, ERROR_CORRUPT, "the registers are not those of the snapshot");
}

static bool read_registers(struct registers *machine, struct slice bytes)
{
    struct mp_reader reader = mp_reader_of(bytes);
    uint32_t count;
    uint64_t form = 1;
    bool sound = mp_read_array(&reader, &count) &&
                 (count == 3 * EXTENSION_KEYS + 1 || count == 3 * EXTENSION_KEYS + 3);
    machine->hash = 0;
    for (unsigned key = 0; sound && key < EXTENSION_KEYS; key++) {
        struct slot *slot = &machine->registers[key];
        sound = mp_read_u64(&reader, &slot->chain) && mp_read_u64(&reader, &slot->count) &&
                mp_read_u64(&reader, &slot->last);
        machine->hash += register_hash(key, slot);
    }
    sound = sound && mp_read_u64(&reader, &machine->version);
    machine->migrations = 0;
    if (sound && count == 3 * EXTENSION_KEYS + 3)
        sound = mp_read_u64(&reader, &form) && mp_read_u64(&reader, &machine->migrations);
    machine->form = (int64_t)form;
    machine->hash += machine->version + form_hash(machine);
    return sound;
}

static enum error_code machine_stage_begin(void *context, const struct settings *settings,
                                           const struct machine_entry *entry, struct slice bundle,
                                           struct error *error)
{
    struct registers *machine = context;
    (void)settings, (void)entry, (void)bundle, (void)error;
    buffer_clear(&machine->staged);
    machine->staged_whole = false;
    return ERROR_OK;
}

static enum error_code machine_stage_feed(void *context, struct slice bytes, size_t *used,
                                          struct error *error)
{
    struct registers *machine = context;
    (void)error;
    return feed(&machine->staged, &machine->staged_whole, bytes, used);
}

static enum error_code machine_stage_take(void *context, const struct settings *settings,
                                          const struct machine_entry *entry, struct slice bundle,
                                          const struct machine_entry *last, uint64_t hash,
                                          struct error *error)
{
    struct registers *machine = context, before = *machine;
    (void)settings, (void)last;
    if (read_registers(machine, buffer_slice(&machine->staged)) && machine->hash == hash) {
        run_code(machine, entry, versions_find(machine->node->sim, bundle));
        return ERROR_OK;
    }
    memcpy(machine->registers, before.registers, sizeof machine->registers);
    machine->version = before.version;
    machine->hash = before.hash;
    machine->form = before.form;
    machine->migrations = before.migrations;
    return error_set(error, ERROR_CORRUPT, "the registers are not those of the backup");
}

static void machine_stage_end(void *context)
{
    struct registers *machine = context;
    buffer_clear(&machine->staged);
}

static const struct machine calls = {
    .configure = machine_configure,
    .load = machine_load,
    .apply = machine_apply,
    .upgrade = machine_upgrade,
    .query = machine_query,
    .hash = machine_hash,
    .encode = machine_encode,
    .snapshot_begin = machine_snapshot_begin,
    .snapshot_step = machine_snapshot_step,
    .snapshot_end = machine_snapshot_end,
    .restore_begin = machine_restore_begin,
    .restore_feed = machine_restore_feed,
    .restore_finish = machine_restore_finish,
    .stage_begin = machine_stage_begin,
    .stage_feed = machine_stage_feed,
    .stage_take = machine_stage_take,
    .stage_end = machine_stage_end,
};

void registers_new(struct sim_node *node, struct machine *machine)
{
    struct registers *registers = memory_zero(1, sizeof *registers);
    registers->node = node;
    *machine = calls;
    machine->context = registers;
}

void registers_free(void *context)
{
    struct registers *registers = context;
    buffer_deinit(&registers->image);
    buffer_deinit(&registers->staged);
    memory_free(registers);
}

static uint64_t register_hash(uint64_t key, const struct slot *entry)
{
    return entry->count == 0 ? 0 : hash_pair(entry->chain, key << 32 | entry->count);
}

static uint64_t form_hash(const struct registers *machine)
{
    return machine->migrations == 0 ? 0 : hash_pair(machine->migrations, (uint64_t)machine->form);
}

static uint64_t form_mask(int64_t number)
{
    return number == 1 ? 0 : hash_pair(0x666f726d, (uint64_t)number);
}

static bool body_arguments(struct slice body, const char *name, struct slice *arguments)
{
    struct mp_reader reader = mp_reader_of(body);
    uint32_t count;
    struct slice found;
    return mp_read_array(&reader, &count) && count == 2 && mp_read_string(&reader, &found) &&
           slice_equal(found, slice_text(name)) && mp_skip(&reader, arguments);
}
