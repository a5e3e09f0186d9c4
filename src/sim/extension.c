/* Without a workload: the specs link their own in front of this file. */
#include "sim/extension.h"

const struct sim_extension *const sim_extension = NULL;
