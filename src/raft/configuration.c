/*
 * Configurations: which servers are in the cluster, and which of them vote (§6; Ongaro §4). membership.c decides when
 * they change. Here are majorities, and the steps between configurations. configuration_bytes.c has the bytes.
 *
 * The paper's rule for several changes at once: while a joint configuration is in force, agreement needs a majority of
 * the old voters and a majority of the new ones. Every quorum in this program comes from raft_quorum_index, which takes
 * the lower of both, so no other code deals with joint configurations.
 */
#include "raft/configuration.h"

#include "base/memory.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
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
    for (size_t i = 0; i < configuration->server_count; i++) server_deinit(&configuration->servers[i]);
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
        to->addresses[i] =
            (struct raft_address){memory_copy_text(address->kind), memory_copy_text(address->host), address->port};
    }
    to->labels = memory_zero(from->label_count, sizeof *to->labels);
    for (size_t i = 0; i < from->label_count; i++) {
        to->labels[i] =
            (struct raft_label){memory_copy_text(from->labels[i].name), memory_copy_text(from->labels[i].value)};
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

bool raft_configuration_stays_voter(const struct raft_configuration *configuration, const struct raft_id *id)
{
    const struct raft_server *server = raft_configuration_find(configuration, id);
    return server && server->role == RAFT_VOTER;
}

bool raft_configuration_is_voter(const struct raft_configuration *configuration, const struct raft_id *id)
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
    for (; count > 0 && values[count - 1] < value; count--) values[count] = values[count - 1];
    values[count] = value;
}

/* Returns the largest value that more than half have reached. */
static raft_index majority(const raft_index *values, size_t count)
{
    return values[count / 2];
}

raft_index raft_quorum_index(const struct raft_configuration *configuration,
                             raft_index (*value)(void *context, const struct raft_id *id), void *context)
{
    size_t voters = 0, old_voters = configuration->outgoing_count;
    size_t capacity = configuration->server_count + old_voters;
    raft_index on_stack[VOTERS_ON_STACK];
    raft_index *values = capacity > VOTERS_ON_STACK ? memory_alloc(capacity * sizeof *values) : on_stack;
    for (size_t i = 0; i < configuration->server_count; i++) {
        const struct raft_server *server = &configuration->servers[i];
        if (server->role == RAFT_VOTER) insert(values, voters++, value(context, &server->id));
    }
    raft_index index = voters > 0 ? majority(values, voters) : 0;
    for (size_t i = 0; i < old_voters; i++) insert(values, i, value(context, &configuration->outgoing[i]));
    if (old_voters > 0 && majority(values, old_voters) < index) index = majority(values, old_voters);
    if (values != on_stack) memory_free(values);
    return index;
}

struct question {
    bool (*has)(void *context, const struct raft_id *id);
    void *context;
};

static raft_index answer(void *context, const struct raft_id *id)
{
    const struct question *question = context;
    return question->has(question->context, id);
}

bool raft_quorum_has(const struct raft_configuration *configuration,
                     bool (*has)(void *context, const struct raft_id *id), void *context)
{
    return raft_quorum_index(configuration, answer, &(struct question){has, context}) > 0;
}

/* ---- addresses ---- */

bool raft_server_address(const struct raft_server *server, const char *kind, char *out)
{
    for (size_t i = 0; i < server->address_count; i++) {
        const struct raft_address *address = &server->addresses[i];
        if (strcmp(address->kind, kind) != 0) continue;
        bool bracketed = strchr(address->host, ':') != NULL;
        int size = snprintf(out, ADDRESS_MAX + 1, bracketed ? "[%s]:%u" : "%s:%u", address->host, address->port);
        return size <= ADDRESS_MAX;
    }
    return false;
}

/* Printable ASCII without separators: a name, an IPv4 address, or (in brackets) an IPv6 address with its zone. */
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

static enum error_code parse_address(const char *text, char *host, uint16_t *port, struct error *error)
{
    if (raft_address_split(text, host, port) && *port != 0) return ERROR_OK;
    return error_set(error, ERROR_BAD_REQUEST,
                     "\"%s\" is not an address: it must be host:port, or [host]:port for IPv6", text);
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
    while (position < count && strcmp(configuration->servers[position].id.text, server->id.text) < 0) position++;
    configuration->servers = memory_resize(configuration->servers, count + 1, sizeof *configuration->servers);
    struct raft_server *copy = &configuration->servers[position];
    memmove(copy + 1, copy, (count - position) * sizeof *copy);
    server_copy(copy, server);
    return copy;
}

enum error_code raft_configuration_add(struct raft_configuration *configuration, const char *id, uint64_t incarnation,
                                       const char *address, enum raft_server_role role, struct error *error)
{
    char kind[] = "node", host[ADDRESS_MAX + 1];
    struct raft_address node = {kind, host, 0};
    if (!id_valid(id))
        return error_set(error, ERROR_BAD_REQUEST, "\"%s\" is not a valid id: 1 to %d of letters, digits, - _ .", id,
                         ID_MAX);
    enum error_code code = parse_address(address, host, &node.port, error);
    if (code) return code;
    struct raft_server server = {raft_id_of(id), incarnation, role, .addresses = &node, .address_count = 1};
    if (raft_configuration_find(configuration, &server.id))
        return error_set(error, ERROR_BAD_REQUEST, "the id %s is taken", id);
    raft_configuration_insert(configuration, &server);
    return ERROR_OK;
}

static struct raft_server *server_named(struct raft_configuration *configuration, const char *id, struct error *error)
{
    for (size_t i = 0; i < configuration->server_count; i++) {
        if (strcmp(configuration->servers[i].id.text, id) == 0) return &configuration->servers[i];
    }
    error_set(error, ERROR_NOT_FOUND, "no server %s is in the configuration", id);
    return NULL;
}

enum error_code raft_configuration_remove(struct raft_configuration *configuration, const char *id, struct error *error)
{
    struct raft_server *server = server_named(configuration, id, error);
    if (!server) return ERROR_NOT_FOUND;
    drop_server(configuration, (size_t)(server - configuration->servers));
    return ERROR_OK;
}

enum error_code raft_configuration_set_role(struct raft_configuration *configuration, const char *id,
                                            enum raft_server_role role, struct error *error)
{
    struct raft_server *server = server_named(configuration, id, error);
    if (!server) return ERROR_NOT_FOUND;
    server->role = role;
    return ERROR_OK;
}

enum error_code raft_configuration_set_priority(struct raft_configuration *configuration, const char *id,
                                                uint32_t priority, struct error *error)
{
    struct raft_server *server = server_named(configuration, id, error);
    if (!server) return ERROR_NOT_FOUND;
    server->priority = priority;
    return ERROR_OK;
}

enum error_code raft_configuration_set_address(struct raft_configuration *configuration, const char *id,
                                               const char *kind, const char *address, struct error *error)
{
    char host[ADDRESS_MAX + 1];
    uint16_t port = 0;
    struct raft_server *server = server_named(configuration, id, error);
    if (!server) return ERROR_NOT_FOUND;
    enum error_code code = parse_address(address, host, &port, error);
    if (code) return code;
    size_t position = 0;
    while (position < server->address_count && strcmp(server->addresses[position].kind, kind) != 0) position++;
    if (position == server->address_count) {
        server->addresses = memory_resize(server->addresses, position + 1, sizeof *server->addresses);
        server->addresses[position] = (struct raft_address){.kind = memory_copy_text(kind)};
        server->address_count++;
    }
    memory_free(server->addresses[position].host);
    server->addresses[position].host = memory_copy_text(host);
    server->addresses[position].port = port;
    return ERROR_OK;
}

enum error_code raft_configuration_set_label(struct raft_configuration *configuration, const char *id, const char *name,
                                             const char *value, struct error *error)
{
    struct raft_server *server = server_named(configuration, id, error);
    if (!server) return ERROR_NOT_FOUND;
    if (name[0] == 0) return error_set(error, ERROR_BAD_REQUEST, "a label has a name");
    size_t position = 0;
    while (position < server->label_count && strcmp(server->labels[position].name, name) < 0) position++;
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
static void begin_next(struct raft_configuration *next, const struct raft_configuration *like, raft_index previous)
{
    raft_configuration_copy(next, like);
    next->previous = previous;
    memory_free(next->outgoing);
    next->outgoing = NULL;
    next->outgoing_count = 0;
}

/* Majorities that differ by one voter overlap: one step is enough (Ongaro §4.1). Otherwise the old voters are needed
 * too, and those that will be dropped stay among the servers until then (§6). */
void raft_configuration_next(const struct raft_configuration *from, raft_index previous,
                             const struct raft_configuration *wanted, struct raft_configuration *next)
{
    assert(!raft_configuration_joint(from));
    begin_next(next, wanted, previous);
    if (lost_votes(from, wanted) + lost_votes(wanted, from) <= 1) return;
    next->outgoing = memory_zero(from->server_count, sizeof *next->outgoing);
    for (size_t i = 0; i < from->server_count; i++) {
        const struct raft_server *server = &from->servers[i];
        if (server->role != RAFT_VOTER) continue;
        next->outgoing[next->outgoing_count++] = server->id; /* the servers are in order, and so are these */
        if (!raft_configuration_find(next, &server->id)) raft_configuration_insert(next, server)->role = RAFT_LEAVING;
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
