/* Runs the program's commands, which are in Lua (lua/moonclave/cli/command), and nodes. */
#ifndef MOONCLAVE_CLI_CLI_H
#define MOONCLAVE_CLI_CLI_H

#include "base/buffer.h"

/* Runs the command that the command line names. Returns the exit code. */
int cli_main(int argc, char **argv);

/* Runs a node with the options of `moonclave start`, a msgpack map. Writes into its bytes. Returns the exit code. */
int cli_start(struct slice options);

#endif
