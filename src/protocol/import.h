/*
 * The body of an import, which writes to the state without the app (script/fsm/import.c). These
 * bytes are in logs, so they are frozen.
 *
 * The body of a call is a msgpack array. The body of an import is the map {IMPORT_NAME: writes}. So
 * no name of a command can make an import. Only the RPC method state/import does, which needs the
 * role admin.
 *
 * Before its writes, the import of an export sends {IMPORT_NAME: fence}, with the ctx.index at
 * which the export was made. The host then raises the fence offset (host/replica/offsets.h), and
 * the state stays as it is.
 */
#ifndef MOONCLAVE_PROTOCOL_IMPORT_H
#define MOONCLAVE_PROTOCOL_IMPORT_H

#include "base/buffer.h"
#include "base/msgpack/mp.h"

#define IMPORT_NAME "$import"
#define IMPORT_HEAD "\x81\xa7" IMPORT_NAME /* The bytes before the writes. */

static inline bool import_is(struct slice body)
{
    return body.size >= sizeof IMPORT_HEAD &&
           memcmp(body.data, IMPORT_HEAD, sizeof IMPORT_HEAD - 1) == 0;
}

/* Returns true if the body is an import's fence. The limit keeps all later numbers below 2^53. */
static inline bool import_read_fence(struct slice body, uint64_t *fence)
{
    return import_is(body) && mp_get_u64(body, IMPORT_NAME, fence) && *fence < UINT64_C(1) << 52;
}

#endif
