/*
 * Configurations: how to build, encode and query them, and their majorities.
 *
 * Bytes: a msgpack map {"version": 1, "previous": index, "servers": [...], "outgoing": [id, ...]},
 * each server a map {"id", "incarnation", "role", "priority", "addresses": [[kind, host, port],
 * ...], "labels": {name: value}}, canonical (keys sorted, servers sorted by id), so that equal
 * configurations have equal bytes. Unknown keys are VERSION.
 *
 * A joint configuration has outgoing voters. Those that will be dropped stay among the servers as
 * LEAVING until the next configuration: while their votes are needed, so are their addresses and
 * incarnations.
 */
#ifndef MOONCLAVE_RAFT_CONFIGURATION_H
#define MOONCLAVE_RAFT_CONFIGURATION_H

#include "base/error.h"
#include "raft/types.h"

void raft_configuration_init(struct raft_configuration *configuration); /* empty */
void raft_configuration_deinit(struct raft_configuration *configuration);
/* Makes `to` a deep copy. `to` must be initialised or zeroed; its old content is freed. */
void raft_configuration_copy(struct raft_configuration *to, const struct raft_configuration *from);
/* Adds a server without labels in the order of ids, with one address of kind "node" (host:port
 * text; IPv6 in brackets). BAD_REQUEST: id taken, address malformed. */
enum error_code raft_configuration_add(struct raft_configuration *configuration, const char *id,
                                       uint64_t incarnation, const char *address,
                                       enum raft_server_role role, struct error *error);
/* Inserts a copy of `server`, whose id must be new. Returns the copy, which is valid until the next
 * change. */
struct raft_server *raft_configuration_insert(struct raft_configuration *configuration,
                                              const struct raft_server *server);

/* These change one server, to build the wanted configuration. NOT_FOUND: no such server;
 * BAD_REQUEST: malformed. */
enum error_code raft_configuration_remove(struct raft_configuration *configuration, const char *id,
                                          struct error *error);
enum error_code raft_configuration_set_role(struct raft_configuration *configuration,
                                            const char *id, enum raft_server_role role,
                                            struct error *error);
enum error_code raft_configuration_set_priority(struct raft_configuration *configuration,
                                                const char *id, uint32_t priority,
                                                struct error *error);
/* Sets a label or, with a null value, removes it. BAD_REQUEST: the name is empty. */
enum error_code raft_configuration_set_label(struct raft_configuration *configuration,
                                             const char *id, const char *name, const char *value,
                                             struct error *error);
/* Replaces its first address of that kind, or adds one: host:port. */
enum error_code raft_configuration_set_address(struct raft_configuration *configuration,
                                               const char *id, const char *kind,
                                               const char *address, struct error *error);

/* Computes the configuration to append, to get from `from` (at index `previous`, not joint) to
 * `wanted`: `wanted` itself if at most one voter differs, otherwise a joint configuration. `next`
 * is initialised or zeroed; the caller owns it. */
void raft_configuration_next(const struct raft_configuration *from, raft_index previous,
                             const struct raft_configuration *wanted,
                             struct raft_configuration *next);
/* Computes the configuration after a joint one at index `previous`: it has no outgoing or leaving
 * servers. */
void raft_configuration_settled(const struct raft_configuration *joint, raft_index previous,
                                struct raft_configuration *next);
bool raft_configuration_joint(const struct raft_configuration *configuration);
/* Returns true if both are equal except for `previous`. */
bool raft_configuration_same(const struct raft_configuration *a,
                             const struct raft_configuration *b);

void raft_configuration_encode(const struct raft_configuration *configuration, struct buffer *out);
/* Decodes into an initialised or zeroed configuration. After OK the caller owns the new content,
 * and the old is freed; after an error it is untouched. CORRUPT or VERSION with a text. */
enum error_code raft_configuration_decode(struct slice bytes,
                                          struct raft_configuration *configuration,
                                          struct error *error);

const struct raft_server *raft_configuration_find(const struct raft_configuration *configuration,
                                                  const struct raft_id *id); /* null: not in it */
/* Does the server vote in the incoming half? Then it is still a voter in the next configuration. */
bool raft_configuration_stays_voter(const struct raft_configuration *configuration,
                                    const struct raft_id *id);
/* Does the server vote in the incoming or the outgoing half? */
bool raft_configuration_is_voter(const struct raft_configuration *configuration,
                                 const struct raft_id *id);
/* Writes "host:port" of the server's first address of a kind, into out[ADDRESS_MAX + 1]; false: it
 * has none. */
bool raft_server_address(const struct raft_server *server, const char *kind, char *out);
/* Splits "host:port", also "[::1]:5001". false: malformed. `host` must hold ADDRESS_MAX + 1.
 * Accepts port 0 (any port, when binding), which raft_configuration_add refuses. */
bool raft_address_split(const char *text, char *host, uint16_t *port);

/* Returns the largest `value` that a majority of voters (of both halves while joint) has reached; 0
 * without voters. */
raft_index raft_quorum_index(const struct raft_configuration *configuration,
                             raft_index (*value)(void *context, const struct raft_id *id),
                             void *context);
/* Do the voters for which `has` is true form a majority (of both halves while joint)? false without
 * voters. */
bool raft_quorum_has(const struct raft_configuration *configuration,
                     bool (*has)(void *context, const struct raft_id *id), void *context);

#endif
