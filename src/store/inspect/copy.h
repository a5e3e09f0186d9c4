/* Copies a stopped node's files, as a way back before they are changed. */
#ifndef MOONCLAVE_STORE_INSPECT_COPY_H
#define MOONCLAVE_STORE_INSPECT_COPY_H

#include "base/error.h"

#include <stdbool.h>

/* Copies the files of `folder` durably into FOLDER.before-recovery, with a number appended if that exists. The caller
 * owns *path (memory_free). IO, DISK_FULL. */
enum error_code store_copy_folder(const char *folder, char **path, struct error *error);
/* Makes the file's name durable: syncs the folder that contains it, if that folder may be read. false, with errno. */
bool store_sync_above(const char *path);

#endif
