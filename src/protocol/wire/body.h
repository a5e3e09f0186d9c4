/* The bodies of frames, for wire.c only. */
#ifndef MOONCLAVE_PROTOCOL_WIRE_BODY_H
#define MOONCLAVE_PROTOCOL_WIRE_BODY_H

#include "protocol/wire/wire.h"

void body_write(const struct wire_frame *frame, struct buffer *out); /* of an APPEND the array only */
/* Reads into a frame that is zero except for its type. false: element `*element`, from 1 on, is missing or invalid. The
 * caller reads an APPEND's entries, and a snapshot's meta, whose bytes are in meta.configuration. */
bool body_read(struct slice body, struct wire_frame *frame, unsigned *element);

#endif
