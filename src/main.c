/* The entry point of the program. */
#include "tools/cli/cli.h"

#include <signal.h>

int main(int argc, char **argv)
{
    /* An ignored SIGCHLD is inherited, and would make the kernel discard the exit status of each
     * child process. */
    signal(SIGCHLD, SIG_DFL);
    return cli_main(argc, argv);
}
