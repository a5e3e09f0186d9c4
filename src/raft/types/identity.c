/* Checks node ids. See identity.h. */
#include "raft/types/identity.h"

/* isalnum is not used, because an id must be valid in every locale or in none. */
static bool id_byte(unsigned char byte)
{
    return (byte >= 'a' && byte <= 'z') || (byte >= 'A' && byte <= 'Z') ||
           (byte >= '0' && byte <= '9') || byte == '-' || byte == '_' || byte == '.';
}

bool id_valid(const char *id)
{
    size_t size = 0;
    for (; id[size]; size++) {
        if (size == ID_MAX || !id_byte((unsigned char)id[size])) return false;
    }
    return size > 0;
}
