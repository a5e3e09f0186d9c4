/* SHA-1, by OpenSSL. Redis' protocol names scripts with it. It is not safe against forgery: protect nothing with it. */
#ifndef MOONCLAVE_SECURE_SHA1_H
#define MOONCLAVE_SECURE_SHA1_H

#include "base/buffer.h"

#define SHA1_TEXT_SIZE 40

/* Writes the digest as lowercase hexadecimal digits and a zero byte. Aborts if OpenSSL cannot compute it, because a
 * state machine must not get a result that differs between nodes. */
void sha1_text(struct slice bytes, char text[SHA1_TEXT_SIZE + 1]);

#endif
