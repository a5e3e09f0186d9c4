/*
 * Configurations: how to build, encode and query them, and their majorities.
 *
 * The encoding is a msgpack map {"version": 1, "previous": index, "servers": [...], "outgoing":
 * [id, ...]}, each server a map {"id", "incarnation", "role", "addresses": [[kind, host, port],
 * ...], "labels": {name: value}}. It is canonical (keys sorted, servers sorted by id), so that
 * equal configurations have equal bytes. Decoding returns VERSION for an unknown key.
 *
 * A joint configuration has outgoing voters. An outgoing voter that is being removed stays in the
 * list of servers, with the role LEAVING, until the next configuration. Its address and incarnation
 * are needed as long as its vote is.
 */
#ifndef MOONCLAVE_RAFT_TYPES_CONFIGURATION_H
#define MOONCLAVE_RAFT_TYPES_CONFIGURATION_H

#include "base/error.h"
#include "raft/types/types.h"

void raft_configuration_init(struct raft_configuration *configuration); /* empty */
void raft_configuration_deinit(struct raft_configuration *configuration);
/* Makes `to` a deep copy. `to` must be initialised or zeroed; its old content is freed. */
void raft_configuration_copy(struct raft_configuration *to, const struct raft_configuration *from);
/* Adds a server, keeping the list sorted by id. The server has no labels, and one address of kind
 * "node" ("host:port", with an IPv6 host in brackets). Returns BAD_REQUEST if the id is taken or
 * the address is malformed. */
enum error_code raft_configuration_add(struct raft_configuration *configuration, const char *id,
                                       uint64_t incarnation, const char *address,
                                       enum raft_server_role role, struct error *error);
/* Inserts a copy of `server`, whose id must be new. Returns the copy, which is valid until the next
 * change. */
struct raft_server *raft_configuration_insert(struct raft_configuration *configuration,
                                              const struct raft_server *server);

/* The following functions change one server, to build the wanted configuration. They return
 * NOT_FOUND if there is no such node, and BAD_REQUEST if an argument is malformed. */
enum error_code raft_configuration_remove(struct raft_configuration *configuration, const char *id,
                                          struct error *error);
enum error_code raft_configuration_set_role(struct raft_configuration *configuration,
                                            const char *id, enum raft_server_role role,
                                            struct error *error);
/* Sets a label or, with a null value, removes it. BAD_REQUEST: the name is empty. */
enum error_code raft_configuration_set_label(struct raft_configuration *configuration,
                                             const char *id, const char *name, const char *value,
                                             struct error *error);
/* Replaces the server's first address of that kind with `address` ("host:port"), or adds it. */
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
/* Decodes into an initialised or zeroed configuration. On success the old content is freed and the
 * caller owns the new content. On failure, returns CORRUPT or VERSION with a message and leaves the
 * configuration unchanged. */
enum error_code raft_configuration_decode(struct slice bytes,
                                          struct raft_configuration *configuration,
                                          struct error *error);

const struct raft_server *raft_configuration_find(const struct raft_configuration *configuration,
                                                  const struct raft_id *id); /* null: not in it */
/* Returns true if the server is a voter of the new (incoming) set, and therefore remains a voter in
 * the next configuration. */
bool raft_configuration_stays_voter(const struct raft_configuration *configuration,
                                    const struct raft_id *id);
/* Returns true if the server is a voter of the new (incoming) or the old (outgoing) set. */
bool raft_configuration_is_voter(const struct raft_configuration *configuration,
                                 const struct raft_id *id);
/* Writes "host:port" of the server's first address of a kind, into out[ADDRESS_MAX + 1]. Returns
 * false if the server has no such address. */
bool raft_server_address(const struct raft_server *server, const char *kind, char *out);
/* Splits "host:port", also "[::1]:5001". Returns false if the text is malformed. `host` must hold
 * ADDRESS_MAX + 1. Accepts port 0 (any port, when binding), which raft_configuration_add
 * rejects. */
bool raft_address_split(const char *text, char *host, uint16_t *port);

/* Returns the largest `value` that a majority of voters (of both sets in a joint configuration) has
 * reached, or 0 if there are no voters. */
raft_index raft_quorum_index(const struct raft_configuration *configuration,
                             raft_index (*value)(void *context, const struct raft_id *id),
                             void *context);
/* Returns true if the voters for which `has` is true form a majority (of both sets in a joint
 * configuration). Returns false if there are no voters. */
bool raft_quorum_has(const struct raft_configuration *configuration,
                     bool (*has)(void *context, const struct raft_id *id), void *context);

#endif
