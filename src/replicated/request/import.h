/*
 * The body of an import, which writes to the state without the app
 * (replicated/fsm/features/import.c). These bytes are in logs, so they are frozen.
 *
 * The body of a call is a msgpack array. The body of an import is the map {IMPORT_NAME: writes}. So
 * no name of a command can make an import. Only the RPC method state/import does, which needs the
 * role admin.
 *
 * The first of the writes may be a header, which the host checks (replicated/replica/import.c):
 *
 *   {fence, last_id, since}  begins an import that was planned at the log index `since`. Unless
 *                            `fence` is 0, the fence offset (replicated/replica/offsets.h) rises
 *                            above it. New ids are above `last_id`. The reply is {index, last_id}:
 *                            the log index of the command, and the number above which ids continue.
 *                            It also has `unfinished` if replicated/fsm/features/unfinished.c has
 *                            records.
 *   {abandons, fence, since} is the same for the empty import of `--abandon`. An import that still
 *                            runs then learns why it has ended.
 *   {since}                  continues the import that began at the log index `since`.
 */
#ifndef MOONCLAVE_REPLICATED_REQUEST_IMPORT_H
#define MOONCLAVE_REPLICATED_REQUEST_IMPORT_H

#include "base/buffer.h"
#include "base/msgpack/mp.h"

#define IMPORT_NAME "$import"
#define IMPORT_HEAD "\x81\xa7" IMPORT_NAME /* The bytes before the writes. */

static inline bool import_is(struct slice body)
{
    return body.size >= sizeof IMPORT_HEAD &&
           memcmp(body.data, IMPORT_HEAD, sizeof IMPORT_HEAD - 1) == 0;
}

#define IMPORT_FENCE_LIMIT (UINT64_C(1) << 52) /* keeps all later numbers below 2^53 */

struct import_header {
    uint64_t since, fence, last_id;
    bool begins, abandons;
};

/* Returns true, and fills *header, if the body is that of an import and has a header. */
static inline bool import_read_header(struct slice body, struct import_header *header)
{
    struct slice writes, first;
    if (!import_is(body) || !mp_get_string(body, IMPORT_NAME, &writes)) return false;
    struct mp_reader reader = mp_reader_of(writes);
    if (!mp_read_array(&reader, &(uint32_t){0}) || !mp_skip(&reader, &first)) return false;
    *header = (struct import_header){0};
    header->begins = mp_get_u64(first, "fence", &header->fence);
    header->abandons = mp_is_true(first, "abandons");
    if (!mp_get_u64(first, "last_id", &header->last_id)) header->last_id = 0;
    return mp_get_u64(first, "since", &header->since);
}

#endif
