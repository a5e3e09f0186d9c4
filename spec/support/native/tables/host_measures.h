/*
 * What a host measures of itself (host_timings), as tables for the specs. Only host.c
 * includes it.
 */
#ifndef MOONCLAVE_NATIVE_TABLES_HOST_MEASURES_H
#define MOONCLAVE_NATIVE_TABLES_HOST_MEASURES_H

#include "node/host/host.h"
#include "tools/bindings/common/fields.h"

static inline void set_histogram(lua_State *L, const char *name, const struct histogram *histogram)
{
    lua_createtable(L, 0, 3);
    set_u64(L, "count", histogram_count(histogram));
    set_u64(L, "sum_us", histogram->sum_us);
    set_u64(L, "max_us", histogram->max_us);
    lua_setfield(L, -2, name);
}

/* host:timings(): {proposal = {count=, sum_us=, max_us=}, commit=, apply=, read_round=} */
static inline int push_timings(lua_State *L, const struct host *host)
{
    const struct host_timings *timings = host_timings(host);
    lua_createtable(L, 0, 4);
    set_histogram(L, "proposal", &timings->proposal);
    set_histogram(L, "commit", &timings->commit);
    set_histogram(L, "apply", &timings->apply);
    set_histogram(L, "read_round", &timings->read_round);
    return 1;
}

#endif
