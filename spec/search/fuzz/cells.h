/* The fuzz target for the files of `moonclave import`. It needs no node. */
#ifndef MOONCLAVE_SPEC_FUZZ_CELLS_H
#define MOONCLAVE_SPEC_FUZZ_CELLS_H

#include "base/buffer.h"

/* Reads the bytes as one cell of each type, and as the rows of a CSV file. `how` chooses the flags,
 * and the first byte the separator and the columns. */
void fuzz_cells(uint8_t how, struct slice bytes);

#endif
