/*
 * The body of an import, which writes to the state without the app (script/fsm/import.c). These
 * bytes are in logs, so they are frozen.
 *
 * The body of a call is a msgpack array. The body of an import is the map {IMPORT_NAME: writes}. So
 * no name of a command can make an import. Only the RPC method state/import does, which needs the
 * role admin.
 */
#ifndef MOONCLAVE_PROTOCOL_IMPORT_H
#define MOONCLAVE_PROTOCOL_IMPORT_H

#include "base/buffer.h"

#define IMPORT_NAME "$import"
#define IMPORT_HEAD "\x81\xa7" IMPORT_NAME /* The bytes before the writes. */

static inline bool import_is(struct slice body)
{
    return body.size >= sizeof IMPORT_HEAD &&
           memcmp(body.data, IMPORT_HEAD, sizeof IMPORT_HEAD - 1) == 0;
}

#endif
