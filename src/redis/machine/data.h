/* The data that batches, fsm.redis and moonclave.lua51 keep in a VM (script/fsm/extension.h). */
#ifndef MOONCLAVE_REDIS_MACHINE_DATA_H
#define MOONCLAVE_REDIS_MACHINE_DATA_H

#include "script/fsm/core/core.h"

/* The values of moonclave.lua51 in the registry, where frozen.c does not look. Only the cache
 * carries anything to the next call. */
enum lua51_slot {
    SLOT_RUN,              /* the first argument of the running lua51.call; false: none runs */
    SLOT_ENVIRONMENT,      /* a facade, which shows the globals of the running call */
    SLOT_LIBRARIES,        /* the libraries that lua51.globals adds */
    SLOT_SHARED_METATABLE, /* the metatable of a script's table that has nothing to remember */
    SLOT_CACHE,
    SLOT_SEED, /* of math.random; false: the script has set none */
    /* the metatables of all strings and all numbers, outside of a script and within */
    SLOT_STRINGS_APP,
    SLOT_STRINGS,
    SLOT_NUMBERS_APP,
    SLOT_NUMBERS,
    SLOT_TEXT, /* any string */
    SLOT_COUNT
};

struct batch_progress {
    bool is_postponed; /* The next call was too long for the foreground, and will be repeated. */
    uint32_t call;     /* The batch's next call, from 1. */
    size_t body_at;    /* The offset of that call in the body. */
    size_t reply_at;   /* The offset of the batch's reply. */
    uint64_t steps, reads; /* The steps and reads that the earlier calls have used. */
    struct random random;
};

struct extension_data {
    struct buffer commands; /* a struct fsm_redis for each row of fsm.redis */
    int slots[SLOT_COUNT];  /* references in the registry */
    struct batch_progress batch;
};

#endif
