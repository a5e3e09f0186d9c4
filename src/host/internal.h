/*
 * The whole host. Only the files at the top of this folder, which connect the topics, include this
 * header.
 */
#ifndef MOONCLAVE_HOST_INTERNAL_H
#define MOONCLAVE_HOST_INTERNAL_H

#include "host/members/internal.h"
#include "host/entries/internal.h"
#include "host/requests/internal.h"
#include "host/snapshot/internal.h"
#include "host/sql/internal.h"

/* ---- effects.c ---- */
void effects_carry_out(struct host *host, const struct raft_effects *effects);

/* ---- stop.c ---- */
void stop_poll(struct host *host);

/* ---- fitness.c ---- */
enum raft_fitness fitness_assess(const struct host *host);

#endif
