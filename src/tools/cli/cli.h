/* Runs the program's commands, which are in Lua (lua/moonclave/cli/command), and nodes. */
#ifndef MOONCLAVE_TOOLS_CLI_CLI_H
#define MOONCLAVE_TOOLS_CLI_CLI_H

/* Runs the command that the command line names. Returns the exit code. */
int cli_main(int argc, char **argv);

#endif
