/*
 * Configurations: which servers are in the cluster, and which of them vote (§6; Ongaro §4).
 * membership.c decides when they change. This file computes majorities and the steps between
 * configurations, and encodes and decodes configurations.
 *
 * The paper's rule for several changes at once: while a joint configuration is in force, agreement
 * needs a majority of the old voters and a majority of the new ones. Every quorum in this program
 * comes from raft_quorum_index, which takes the lower of both, so no other code deals with joint
 * configurations.
 */
#include "raft/types/configuration.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

#define VOTERS_ON_STACK 32

void raft_configuration_init(struct raft_configuration *configuration)
{
    *configuration = (struct raft_configuration){0};
}

static void server_deinit(struct raft_server *server)
{
    for (size_t i = 0; i < server->address_count; i++) {
        memory_free(server->addresses[i].kind);
        memory_free(server->addresses[i].host);
    }
    for (size_t i = 0; i < server->label_count; i++) {
        memory_free(server->labels[i].name);
        memory_free(server->labels[i].value);
    }
    memory_free(server->addresses);
    memory_free(server->labels);
}

void raft_configuration_deinit(struct raft_configuration *configuration)
{
    for (size_t i = 0; i < configuration->server_count; i++)
        server_deinit(&configuration->servers[i]);
    memory_free(configuration->servers);
    memory_free(configuration->outgoing);
    raft_configuration_init(configuration);
}

static void server_copy(struct raft_server *to, const struct raft_server *from)
{
    *to = *from;
    to->addresses = memory_zero(from->address_count, sizeof *to->addresses);
    for (size_t i = 0; i < from->address_count; i++) {
        const struct raft_address *address = &from->addresses[i];
        to->addresses[i] = (struct raft_address){memory_copy_text(address->kind),
                                                 memory_copy_text(address->host), address->port};
    }
    to->labels = memory_zero(from->label_count, sizeof *to->labels);
    for (size_t i = 0; i < from->label_count; i++) {
        to->labels[i] = (struct raft_label){memory_copy_text(from->labels[i].name),
                                            memory_copy_text(from->labels[i].value)};
    }
}

void raft_configuration_copy(struct raft_configuration *to, const struct raft_configuration *from)
{
    if (to == from) return;
    raft_configuration_deinit(to);
    to->previous = from->previous;
    to->servers = memory_zero(from->server_count, sizeof *to->servers);
    for (; to->server_count < from->server_count; to->server_count++)
        server_copy(&to->servers[to->server_count], &from->servers[to->server_count]);
    to->outgoing = memory_zero(from->outgoing_count, sizeof *to->outgoing);
    for (; to->outgoing_count < from->outgoing_count; to->outgoing_count++)
        to->outgoing[to->outgoing_count] = from->outgoing[to->outgoing_count];
}

/* ---- queries ---- */

const struct raft_server *raft_configuration_find(const struct raft_configuration *configuration,
                                                  const struct raft_id *id)
{
    for (size_t i = 0; i < configuration->server_count; i++) {
        if (raft_id_equal(&configuration->servers[i].id, id)) return &configuration->servers[i];
    }
    return NULL;
}

bool raft_configuration_stays_voter(const struct raft_configuration *configuration,
                                    const struct raft_id *id)
{
    const struct raft_server *server = raft_configuration_find(configuration, id);
    return server && server->role == RAFT_VOTER;
}

bool raft_configuration_is_voter(const struct raft_configuration *configuration,
                                 const struct raft_id *id)
{
    if (raft_configuration_stays_voter(configuration, id)) return true;
    for (size_t i = 0; i < configuration->outgoing_count; i++) {
        if (raft_id_equal(&configuration->outgoing[i], id)) return true;
    }
    return false;
}

bool raft_configuration_joint(const struct raft_configuration *configuration)
{
    return configuration->outgoing_count > 0;
}

bool raft_configuration_same(const struct raft_configuration *a, const struct raft_configuration *b)
{
    struct raft_configuration other = *b; /* borrowed: only `previous` is set */
    struct buffer one = {0}, two = {0};
    other.previous = a->previous;
    raft_configuration_encode(a, &one);
    raft_configuration_encode(&other, &two);
    bool same = slice_equal(buffer_slice(&one), buffer_slice(&two));
    buffer_deinit(&one);
    buffer_deinit(&two);
    return same;
}

/* ---- majorities ---- */

/* Keeps `values` in descending order. */
static void insert(raft_index *values, size_t count, raft_index value)
{
    for (; count > 0 && values[count - 1] < value; count--)
        values[count] = values[count - 1];
    values[count] = value;
}

/* Returns the largest value that more than half have reached. */
static raft_index majority(const raft_index *values, size_t count)
{
    return values[count / 2];
}

raft_index raft_quorum_index(const struct raft_configuration *configuration,
                             raft_index (*value)(void *context, const struct raft_id *id),
                             void *context)
{
    size_t voters = 0, old_voters = configuration->outgoing_count;
    size_t capacity = configuration->server_count + old_voters;
    raft_index on_stack[VOTERS_ON_STACK];
    raft_index *values =
        capacity > VOTERS_ON_STACK ? memory_alloc(capacity * sizeof *values) : on_stack;
    for (size_t i = 0; i < configuration->server_count; i++) {
        const struct raft_server *server = &configuration->servers[i];
        if (server->role == RAFT_VOTER) insert(values, voters++, value(context, &server->id));
    }
    raft_index index = voters > 0 ? majority(values, voters) : 0;
    for (size_t i = 0; i < old_voters; i++)
        insert(values, i, value(context, &configuration->outgoing[i]));
    if (old_voters > 0 && majority(values, old_voters) < index)
        index = majority(values, old_voters);
    if (values != on_stack) memory_free(values);
    return index;
}

struct question {
    bool (*has)(void *context, const struct raft_id *id);
    void *context;
};

static raft_index ask(void *context, const struct raft_id *id)
{
    const struct question *question = context;
    return question->has(question->context, id);
}

bool raft_quorum_has(const struct raft_configuration *configuration,
                     bool (*has)(void *context, const struct raft_id *id), void *context)
{
    return raft_quorum_index(configuration, ask, &(struct question){has, context}) > 0;
}

/* ---- addresses ---- */

bool raft_server_address(const struct raft_server *server, const char *kind, char *out)
{
    for (size_t i = 0; i < server->address_count; i++) {
        const struct raft_address *address = &server->addresses[i];
        if (strcmp(address->kind, kind) != 0) continue;
        bool bracketed = strchr(address->host, ':') != NULL;
        int size = snprintf(out, ADDRESS_MAX + 1, bracketed ? "[%s]:%u" : "%s:%u", address->host,
                            address->port);
        return size <= ADDRESS_MAX;
    }
    return false;
}

/* Printable ASCII without separators: a name, an IPv4 address, or (in brackets) an IPv6 address
 * with its zone. */
static bool host_valid(const char *host, size_t size, bool bracketed)
{
    for (size_t i = 0; i < size; i++) {
        unsigned char byte = (unsigned char)host[i];
        if (byte <= ' ' || byte >= 0x7f || strchr("[]/@,=\"", byte)) return false;
        if (byte == ':' && !bracketed) return false;
    }
    return true;
}

static bool parse_port(const char *text, uint16_t *port)
{
    uint32_t number = 0;
    if (!*text) return false;
    for (; *text; text++) {
        if (*text < '0' || *text > '9') return false;
        number = number * 10 + (uint32_t)(*text - '0');
        if (number > UINT16_MAX) return false;
    }
    *port = (uint16_t)number;
    return true;
}

bool raft_address_split(const char *text, char *host, uint16_t *port)
{
    size_t size = strlen(text);
    if (size > ADDRESS_MAX) return false;
    bool bracketed = text[0] == '[';
    const char *colon = strrchr(text, ':');
    if (!colon) return false;
    const char *begin = bracketed ? text + 1 : text;
    const char *end = bracketed ? colon - 1 : colon;
    if (end <= begin || (bracketed && *end != ']')) return false;
    size_t host_size = (size_t)(end - begin);
    if (!host_valid(begin, host_size, bracketed) || !parse_port(colon + 1, port)) return false;
    memcpy(host, begin, host_size);
    host[host_size] = 0;
    return true;
}

static enum error_code parse_address(const char *text, char *host, uint16_t *port,
                                     struct error *error)
{
    if (raft_address_split(text, host, port) && *port != 0) return ERROR_OK;
    return error_set(error, ERROR_BAD_REQUEST,
                     "\"%s\" is not an address: it must be host:port, or [host]:port for IPv6",
                     text);
}

/* ---- changes of one server ---- */

static void drop_server(struct raft_configuration *configuration, size_t position)
{
    server_deinit(&configuration->servers[position]);
    configuration->server_count--;
    memmove(&configuration->servers[position], &configuration->servers[position + 1],
            (configuration->server_count - position) * sizeof *configuration->servers);
}

struct raft_server *raft_configuration_insert(struct raft_configuration *configuration,
                                              const struct raft_server *server)
{
    size_t position = 0, count = configuration->server_count++;
    while (position < count &&
           strcmp(configuration->servers[position].id.text, server->id.text) < 0)
        position++;
    configuration->servers =
        memory_resize(configuration->servers, count + 1, sizeof *configuration->servers);
    struct raft_server *copy = &configuration->servers[position];
    memmove(copy + 1, copy, (count - position) * sizeof *copy);
    server_copy(copy, server);
    return copy;
}

enum error_code raft_configuration_add(struct raft_configuration *configuration, const char *id,
                                       uint64_t incarnation, const char *address,
                                       enum raft_server_role role, struct error *error)
{
    char kind[] = "node", host[ADDRESS_MAX + 1];
    struct raft_address node = {kind, host, 0};
    if (!id_valid(id))
        return error_set(error, ERROR_BAD_REQUEST,
                         "\"%s\" is not a valid id: 1 to %d of letters, digits, - _ .", id, ID_MAX);
    enum error_code code = parse_address(address, host, &node.port, error);
    if (code) return code;
    struct raft_server server = {raft_id_of(id), incarnation, role, .addresses = &node,
                                 .address_count = 1};
    if (raft_configuration_find(configuration, &server.id))
        return error_set(error, ERROR_BAD_REQUEST, "the id %s is taken", id);
    raft_configuration_insert(configuration, &server);
    return ERROR_OK;
}

static struct raft_server *server_named(struct raft_configuration *configuration, const char *id,
                                        struct error *error)
{
    for (size_t i = 0; i < configuration->server_count; i++) {
        if (strcmp(configuration->servers[i].id.text, id) == 0) return &configuration->servers[i];
    }
    error_set(error, ERROR_NOT_FOUND, "no server %s is in the configuration", id);
    return NULL;
}

enum error_code raft_configuration_remove(struct raft_configuration *configuration, const char *id,
                                          struct error *error)
{
    struct raft_server *server = server_named(configuration, id, error);
    if (!server) return ERROR_NOT_FOUND;
    drop_server(configuration, (size_t)(server - configuration->servers));
    return ERROR_OK;
}

enum error_code raft_configuration_set_role(struct raft_configuration *configuration,
                                            const char *id, enum raft_server_role role,
                                            struct error *error)
{
    struct raft_server *server = server_named(configuration, id, error);
    if (!server) return ERROR_NOT_FOUND;
    server->role = role;
    return ERROR_OK;
}

enum error_code raft_configuration_set_address(struct raft_configuration *configuration,
                                               const char *id, const char *kind,
                                               const char *address, struct error *error)
{
    char host[ADDRESS_MAX + 1];
    uint16_t port = 0;
    struct raft_server *server = server_named(configuration, id, error);
    if (!server) return ERROR_NOT_FOUND;
    enum error_code code = parse_address(address, host, &port, error);
    if (code) return code;

    size_t position = 0;
    while (position < server->address_count && strcmp(server->addresses[position].kind, kind) != 0)
        position++;
    if (position == server->address_count) {
        server->addresses =
            memory_resize(server->addresses, position + 1, sizeof *server->addresses);
        server->addresses[position] = (struct raft_address){.kind = memory_copy_text(kind)};
        server->address_count++;
    }

    memory_free(server->addresses[position].host);
    server->addresses[position].host = memory_copy_text(host);
    server->addresses[position].port = port;
    return ERROR_OK;
}

enum error_code raft_configuration_set_label(struct raft_configuration *configuration,
                                             const char *id, const char *name, const char *value,
                                             struct error *error)
{
    struct raft_server *server = server_named(configuration, id, error);
    if (!server) return ERROR_NOT_FOUND;
    if (name[0] == 0) return error_set(error, ERROR_BAD_REQUEST, "a label has a name");

    size_t position = 0;
    while (position < server->label_count && strcmp(server->labels[position].name, name) < 0)
        position++;
    struct raft_label *label = &server->labels[position];
    if (position < server->label_count && strcmp(label->name, name) == 0) {
        memory_free(label->name);
        memory_free(label->value);
        memmove(label, label + 1, (--server->label_count - position) * sizeof *label);
    }

    if (!value) return ERROR_OK;
    server->labels = memory_resize(server->labels, server->label_count + 1, sizeof *server->labels);
    label = &server->labels[position];
    memmove(label + 1, label, (server->label_count++ - position) * sizeof *label);
    *label = (struct raft_label){memory_copy_text(name), memory_copy_text(value)};
    return ERROR_OK;
}

/* ---- from one configuration to the next ---- */

static size_t lost_votes(const struct raft_configuration *from, const struct raft_configuration *to)
{
    size_t count = 0;
    for (size_t i = 0; i < from->server_count; i++) {
        const struct raft_server *server = &from->servers[i];
        if (server->role == RAFT_VOTER && !raft_configuration_stays_voter(to, &server->id)) count++;
    }
    return count;
}

/* Makes `next` a copy of `like` without outgoing voters. */
static void begin_next(struct raft_configuration *next, const struct raft_configuration *like,
                       raft_index previous)
{
    raft_configuration_copy(next, like);
    next->previous = previous;
    memory_free(next->outgoing);
    next->outgoing = NULL;
    next->outgoing_count = 0;
}

/* Majorities that differ by one voter overlap: one step is enough (Ongaro §4.1). Otherwise the old
 * voters are needed too, and those that will be dropped stay among the servers until then (§6). */
void raft_configuration_next(const struct raft_configuration *from, raft_index previous,
                             const struct raft_configuration *wanted,
                             struct raft_configuration *next)
{
    assert(!raft_configuration_joint(from));
    begin_next(next, wanted, previous);
    if (lost_votes(from, wanted) + lost_votes(wanted, from) <= 1) return;
    next->outgoing = memory_zero(from->server_count, sizeof *next->outgoing);
    for (size_t i = 0; i < from->server_count; i++) {
        const struct raft_server *server = &from->servers[i];
        if (server->role != RAFT_VOTER) continue;
        /* The servers are sorted by id, so the outgoing voters are sorted too. */
        next->outgoing[next->outgoing_count++] = server->id;
        if (!raft_configuration_find(next, &server->id))
            raft_configuration_insert(next, server)->role = RAFT_LEAVING;
    }
}

void raft_configuration_settled(const struct raft_configuration *joint, raft_index previous,
                                struct raft_configuration *next)
{
    assert(raft_configuration_joint(joint));
    begin_next(next, joint, previous);
    for (size_t i = next->server_count; i-- > 0;) {
        if (next->servers[i].role == RAFT_LEAVING) drop_server(next, i);
    }
}

/* ---- encoding: keys in bytewise order ---- */

/*
 * A configuration is encoded as a canonical msgpack map (configuration.h). The encoding is used in
 * entries, in snapshot metadata and in the hello message, and the cluster's id is the hash of the
 * first configuration. So equal configurations must have equal bytes, and bytes that are not
 * exactly what encode would write are rejected.
 */

static void write_address(struct buffer *out, const struct raft_address *address)
{
    mp_write_array(out, 3);
    mp_write_text(out, address->kind);
    mp_write_text(out, address->host);
    mp_write_integer(out, address->port);
}

static void write_server(struct buffer *out, const struct raft_server *server)
{
    struct mp_map map = mp_map_begin(out);
    mp_write_array(mp_put(&map, "addresses"), (uint32_t)server->address_count);
    for (size_t i = 0; i < server->address_count; i++)
        write_address(out, &server->addresses[i]);
    mp_put_text(&map, "id", server->id.text);
    mp_put_u64(&map, "incarnation", server->incarnation);
    struct mp_map labels = mp_put_map(&map, "labels");
    for (size_t i = 0; i < server->label_count; i++) {
        assert(i == 0 || strcmp(server->labels[i - 1].name, server->labels[i].name) < 0);
        mp_put_text(&labels, server->labels[i].name, server->labels[i].value);
    }
    mp_put_u64(&map, "role", server->role);
}

void raft_configuration_encode(const struct raft_configuration *configuration, struct buffer *out)
{
    struct mp_map map = mp_map_begin(out);
    mp_write_array(mp_put(&map, "outgoing"), (uint32_t)configuration->outgoing_count);
    for (size_t i = 0; i < configuration->outgoing_count; i++)
        mp_write_text(out, configuration->outgoing[i].text);
    mp_put_u64(&map, "previous", configuration->previous);
    mp_write_array(mp_put(&map, "servers"), (uint32_t)configuration->server_count);
    for (size_t i = 0; i < configuration->server_count; i++)
        write_server(out, &configuration->servers[i]);
    mp_put_u64(&map, "version", FORMAT_VERSION);
}

/* ---- decoding, which trusts no count: arrays grow as their elements are read ---- */

static enum error_code malformed(struct error *error, const char *what)
{
    return error_set(error, ERROR_CORRUPT, "configuration: %s", what);
}

static enum error_code unknown_key(struct error *error, const char *where, struct slice key)
{
    return error_set(error, ERROR_VERSION,
                     "configuration: the %skey \"%.*s\" is not known to this program (moonclave, "
                     "format version %d): a "
                     "newer one wrote it",
                     where, (int)(key.size < 64 ? key.size : 64), (const char *)key.data,
                     FORMAT_VERSION);
}

/* Returns a copy that the caller owns. Null: the value is not a string, or it contains a zero
 * byte. */
static char *read_text(struct mp_reader *reader)
{
    struct slice text;
    if (!mp_read_string(reader, &text) || (text.size && memchr(text.data, 0, text.size)))
        return NULL;
    char *copy = memory_alloc(text.size + 1);
    if (text.size) memcpy(copy, text.data, text.size);
    copy[text.size] = 0;
    return copy;
}

static bool read_u32(struct mp_reader *reader, uint64_t max, uint32_t *value)
{
    uint64_t wide;
    if (!mp_read_u64(reader, &wide) || wide > max) return false;
    *value = (uint32_t)wide;
    return true;
}

static enum error_code read_id(struct mp_reader *reader, struct raft_id *id, struct error *error)
{
    struct slice text = {0};
    *id = (struct raft_id){{0}};
    if (!mp_read_string(reader, &text) || text.size > ID_MAX)
        return malformed(error, "an id is not valid");
    memcpy(id->text, text.data, text.size);
    return id_valid(id->text) && strlen(id->text) == text.size
               ? ERROR_OK
               : malformed(error, "an id is not valid");
}

static enum error_code read_labels(struct mp_reader *reader, struct raft_server *server,
                                   struct error *error)
{
    uint32_t count;
    if (server->labels || !mp_read_map(reader, &count))
        return malformed(error, "labels is not a map");
    for (; count > 0; count--) {
        size_t last = server->label_count;
        server->labels = memory_resize(server->labels, last + 1, sizeof *server->labels);
        struct raft_label *label = &server->labels[server->label_count++];
        *label = (struct raft_label){0};
        label->name = read_text(reader);
        label->value = label->name ? read_text(reader) : NULL;
        if (!label->value) return malformed(error, "a label is not a text with a text");
        if (last > 0 && strcmp(server->labels[last - 1].name, label->name) >= 0)
            return malformed(error, "labels are not in order");
    }
    return ERROR_OK;
}

static enum error_code read_addresses(struct mp_reader *reader, struct raft_server *server,
                                      struct error *error)
{
    uint32_t count;
    if (server->addresses || !mp_read_array(reader, &count))
        return malformed(error, "addresses is not a list");
    for (; count > 0; count--) {
        uint32_t fields = 0, port;
        size_t last = server->address_count;
        server->addresses = memory_resize(server->addresses, last + 1, sizeof *server->addresses);
        struct raft_address *address = &server->addresses[server->address_count++];
        *address = (struct raft_address){0};
        bool good = mp_read_array(reader, &fields) && fields == 3 &&
                    (address->kind = read_text(reader)) && (address->host = read_text(reader)) &&
                    read_u32(reader, UINT16_MAX, &port);
        if (!good) return malformed(error, "an address is not [kind, host, port]");
        address->port = (uint16_t)port;
    }
    return ERROR_OK;
}

static enum error_code read_server_field(struct mp_reader *reader, struct slice key,
                                         struct raft_server *server, struct error *error)
{
    if (slice_is(key, "id")) return read_id(reader, &server->id, error);
    if (slice_is(key, "addresses")) return read_addresses(reader, server, error);
    if (slice_is(key, "labels")) return read_labels(reader, server, error);
    if (slice_is(key, "incarnation"))
        return mp_read_u64(reader, &server->incarnation)
                   ? ERROR_OK
                   : malformed(error, "an incarnation is not a number");

    if (slice_is(key, "role")) {
        uint32_t role;
        if (!read_u32(reader, UINT32_MAX, &role)) return malformed(error, "a role is not a number");
        if (role > RAFT_LEAVING) {
            return error_set(error, ERROR_VERSION,
                             "configuration: server %s has role %u, which this program (moonclave, "
                             "format version %d) "
                             "does not know: a newer one wrote it",
                             server->id.text, role, FORMAT_VERSION);
        }
        server->role = (enum raft_server_role)role;
        return ERROR_OK;
    }

    return unknown_key(error, "server ", key);
}

static enum error_code read_server(struct mp_reader *reader, struct raft_server *server,
                                   struct error *error)
{
    uint32_t count;
    if (!mp_read_map(reader, &count)) return malformed(error, "a server is not a map");
    for (; count > 0; count--) {
        struct slice key;
        if (!mp_read_string(reader, &key))
            return malformed(error, "a server's key is not a string");
        enum error_code code = read_server_field(reader, key, server, error);
        if (code) return code;
    }
    return raft_id_none(&server->id) ? malformed(error, "a server has no id") : ERROR_OK;
}

static enum error_code read_servers(struct mp_reader *reader, struct raft_configuration *out,
                                    struct error *error)
{
    uint32_t count;
    if (out->servers || !mp_read_array(reader, &count))
        return malformed(error, "servers is not a list");
    for (; count > 0; count--) {
        out->servers = memory_resize(out->servers, out->server_count + 1, sizeof *out->servers);
        struct raft_server *server = &out->servers[out->server_count++];
        *server = (struct raft_server){0};
        enum error_code code = read_server(reader, server, error);
        if (code) return code;
        if (out->server_count > 1 && strcmp(server[-1].id.text, server->id.text) >= 0)
            return malformed(error, "servers are not in the order of their ids");
    }
    return ERROR_OK;
}

static enum error_code read_outgoing(struct mp_reader *reader, struct raft_configuration *out,
                                     struct error *error)
{
    uint32_t count;
    if (out->outgoing || !mp_read_array(reader, &count))
        return malformed(error, "outgoing is not a list");
    for (; count > 0; count--) {
        struct raft_id id;
        enum error_code code = read_id(reader, &id, error);
        if (code) return code;
        size_t last = out->outgoing_count;
        if (last > 0 && strcmp(out->outgoing[last - 1].text, id.text) >= 0)
            return malformed(error, "outgoing ids are not in order");
        out->outgoing = memory_resize(out->outgoing, last + 1, sizeof *out->outgoing);
        out->outgoing[out->outgoing_count++] = id;
    }
    return ERROR_OK;
}

static enum error_code read_configuration(struct mp_reader *reader,
                                          struct raft_configuration *configuration,
                                          struct error *error)
{
    uint32_t count;
    if (!mp_read_map(reader, &count)) return malformed(error, "it is not a map");

    for (; count > 0; count--) {
        struct slice key;
        enum error_code code = ERROR_OK;
        if (!mp_read_string(reader, &key)) return malformed(error, "a key is not a string");
        if (slice_is(key, "outgoing")) {
            code = read_outgoing(reader, configuration, error);
        } else if (slice_is(key, "previous")) {
            if (!mp_read_u64(reader, &configuration->previous))
                code = malformed(error, "previous is not an index");
        } else if (slice_is(key, "servers")) {
            code = read_servers(reader, configuration, error);
        } else if (slice_is(key, "version")) {
            if (!mp_skip(reader, NULL)) code = malformed(error, "it ends too early");
        } else {
            code = unknown_key(error, "", key);
        }
        if (code) return code;
    }
    return ERROR_OK;
}

/* The version is checked first, so that another format version is not reported as damage. */
static enum error_code check_version(struct slice bytes, struct error *error)
{
    struct slice value;
    uint64_t version;
    if (!mp_map_get(bytes, "version", &value)) return malformed(error, "it has no version");
    struct mp_reader reader = mp_reader_of(value);
    if (!mp_read_u64(&reader, &version)) return malformed(error, "its version is not a number");
    return format_check(version, "configuration", error);
}

static bool is_canonical(const struct raft_configuration *configuration, struct slice bytes)
{
    struct buffer again = {0};
    raft_configuration_encode(configuration, &again);
    bool same = slice_equal(buffer_slice(&again), bytes);
    buffer_deinit(&again);
    return same;
}

enum error_code raft_configuration_decode(struct slice bytes,
                                          struct raft_configuration *configuration,
                                          struct error *error)
{
    enum error_code code = check_version(bytes, error);
    if (code) return code;
    struct raft_configuration read = {0};
    struct mp_reader reader = mp_reader_of(bytes);
    code = read_configuration(&reader, &read, error);
    if (code == ERROR_OK && !is_canonical(&read, bytes))
        code =
            error_set(error, ERROR_CORRUPT, "configuration: its bytes are not in canonical form");
    if (code) {
        raft_configuration_deinit(&read);
        return code;
    }
    raft_configuration_deinit(configuration);
    *configuration = read;
    return ERROR_OK;
}
