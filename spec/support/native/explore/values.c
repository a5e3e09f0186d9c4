/* Values that are stored once: bytes, entries, messages and logs. See explore.h. */
#include "native/explore/explore.h"

#include "base/hash.h"

#include <stdarg.h>
#include <stdio.h>

struct slice *values;
static size_t value_count;
static uint32_t *slots; /* a hash table of ids, at most half full */
static size_t slot_count;

static uint32_t *slot_of(struct slice bytes)
{
    size_t at = hash_bytes(bytes.data, bytes.size) & (slot_count - 1);
    while (slots[at] != 0 && !slice_equal(values[slots[at]], bytes))
        at = (at + 1) & (slot_count - 1);
    return &slots[at];
}

uint32_t intern(const void *bytes, size_t size)
{
    if (2 * value_count >= slot_count) {
        memory_free(slots);
        slot_count = slot_count > 0 ? 2 * slot_count : 1024;
        slots = memory_zero(slot_count, sizeof *slots);
        values = memory_resize(values, slot_count / 2 + 1, sizeof *values);
        values[0] = (struct slice){0};
        for (uint32_t id = 1; id <= value_count; id++)
            *slot_of(values[id]) = id;
    }
    uint32_t *slot = slot_of(slice_of(bytes, size));
    if (*slot != 0) return *slot;
    void *copy = memory_alloc(size);
    if (size > 0) memcpy(copy, bytes, size);
    values[++value_count] = slice_of(copy, size);
    return *slot = (uint32_t)value_count;
}

void values_free(void)
{
    for (; value_count > 0; value_count--)
        memory_free((void *)values[value_count].data);
    slot_count = 0;
}

uint32_t problem_of(const char *format, ...)
{
    char text[1024];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);
    return intern(text, strlen(text) + 1);
}

/* ---- structs: each is copied field by field, so that its padding is zero ---- */

static struct slice keep(struct slice bytes)
{
    const uint32_t id = intern(bytes.data, bytes.size);
    return values[id];
}

uint32_t intern_entry(const struct raft_entry *entry)
{
    struct raft_entry copy;
    memset(&copy, 0, sizeof copy);
    copy.type = entry->type;
    copy.term = entry->term;
    copy.index = entry->index;
    copy.chain = entry->chain;
    copy.payload.bytes = keep(entry->payload.bytes);
    return intern(&copy, sizeof copy);
}

uint32_t intern_meta(const struct raft_snapshot_meta *meta)
{
    struct raft_snapshot_meta copy;
    memset(&copy, 0, sizeof copy);
    memcpy(&copy, meta, offsetof(struct raft_snapshot_meta, configuration));
    copy.configuration = keep(meta->configuration);
    return intern(&copy, sizeof copy);
}

uint32_t intern_message(const struct raft_message *message)
{
    struct raft_message copy;
    memset(&copy, 0, sizeof copy);
    copy.type = message->type;
    copy.from = raft_id_of(message->from.text);
    copy.to = raft_id_of(message->to.text);
    for (const struct field *field = raft_message_fields(message->type); field->name; field++) {
        if (field->kind == FIELD_NUMBER || field->kind == FIELD_BOOLEAN)
            field_set(field, &copy, field_get(field, message));
    }
    if (message->type == RAFT_APPEND) {
        struct raft_entry entries[LOG_MAX];
        const size_t count = copy.append.entry_count = message->append.entry_count;
        for (size_t i = 0; i < count; i++)
            memcpy(&entries[i], value_of(intern_entry(&message->append.entries[i])),
                   sizeof *entries);
        if (count > 0) copy.append.entries = value_of(intern(entries, count * sizeof *entries));
    } else if (message->type == RAFT_INSTALL_SNAPSHOT) {
        const struct raft_install_snapshot *install = &message->install_snapshot;
        memcpy(&copy.install_snapshot.meta, value_of(intern_meta(&install->meta)),
               sizeof install->meta);
        copy.install_snapshot.chunk.bytes = keep(install->chunk.bytes);
    }
    return intern(&copy, sizeof copy);
}

/* ---- logs ---- */

struct link {
    uint32_t before, entry, length;
};

uint32_t log_append(uint32_t log, uint32_t entry)
{
    const struct link link = {log, entry, (uint32_t)log_last(log)->index + 1};
    assert(((const struct raft_entry *)value_of(entry))->index == link.length);
    assert(link.length < LOG_MAX);
    return intern(&link, sizeof link);
}

uint32_t log_prefix(uint32_t log, raft_index length)
{
    for (const struct link *link; (link = value_of(log)) && link->length > length;)
        log = link->before;
    return log;
}

const struct raft_entry *log_last(uint32_t log)
{
    static const struct raft_entry none;
    return log != 0 ? value_of(((const struct link *)value_of(log))->entry) : &none;
}

bool log_begins_with(uint32_t log, uint32_t prefix)
{
    return log_prefix(log, log_last(prefix)->index) == prefix;
}

/* ---- the names of servers ---- */

struct raft_id id_of_server(unsigned number)
{
    return number < SERVERS_MAX ? (struct raft_id){{'n', (char)('1' + number)}}
                                : (struct raft_id){{0}};
}

unsigned server_of_id(const struct raft_id *id)
{
    return raft_id_none(id) ? SERVERS_MAX : (unsigned)(id->text[1] - '1');
}
