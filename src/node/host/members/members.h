/*
 * The cluster's membership: hellos and addresses, founding and joining, changes of membership,
 * the membership policy, and the members' reports about their clocks and logs.
 *
 * A hello is the first message on every connection between two nodes. An incarnation is a random
 * number that identifies a data folder, and a boot id identifies one run of a process
 * (raft/types/identity.h). A node is uninitialized until it has stored the first configuration of a
 * cluster.
 */
#ifndef MOONCLAVE_NODE_HOST_MEMBERS_MEMBERS_H
#define MOONCLAVE_NODE_HOST_MEMBERS_MEMBERS_H

#include "node/host/core/peers.h"

/* ---- addresses.c ---- */
/* Returns the address to connect to, or "". */
const char *member_address(const struct member *member);

/* ---- labels.c ---- */
void labels_on_note(struct host *host, struct raft_id from, struct slice note);

/* ---- leaving.c ---- */
void leaving_on_note(struct host *host, struct member *member, struct slice note);

/* ---- policy_survey.c ---- */
void survey_on_note(struct host *host, struct member *from, struct slice note);
void survey_on_reply(struct host *host, struct member *from, struct slice note);

/* ---- admin.c ---- */
void admin_run(struct host *host, struct waiter *waiter); /* Carries out a request on the leader. */
/* Checks the names and types of a request's arguments, on any node. Returns false if it has
 * rejected the request. An action that this node does not know is left to the leader. */
bool admin_check_arguments(struct host *host, struct waiter *waiter);
/* Answers a request whose transfer of leadership has begun, or lets it wait for the outcome. */
void admin_follow_transfer(struct host *host, struct waiter *waiter);

#endif
