/*
 * The whole host. Only the files at the top of this folder, which connect the topics, include this
 * header.
 */
#ifndef MOONCLAVE_NODE_HOST_INTERNAL_H
#define MOONCLAVE_NODE_HOST_INTERNAL_H

#include "node/host/entries/internal.h"
#include "node/host/members/internal.h"
#include "node/host/requests/internal.h"
#include "node/host/snapshot/internal.h"
#include "node/host/sql/internal.h"

/* ---- effects.c ---- */
void effects_carry_out(struct host *host, const struct raft_effects *effects);

/* ---- stop.c ---- */
void stop_poll(struct host *host);

/* ---- fitness.c ---- */
enum raft_fitness fitness_assess(const struct host *host);

#endif
