/*
 * The program has no extension. The specs link theirs in front of this file, which is then not
 * used.
 */
#include "sim/extension.h"

const struct sim_extension *const sim_extension = NULL;
