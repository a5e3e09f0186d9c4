/* The names of the events in event.h, and the parsing of lists of them. */
#include "node/host/event.h"

static const char *const names[EVENT_TYPES] = {
#define X(name, text, help) [EVENT_##name] = text,
    EVENT_TABLE(X)
#undef X
};

const char *event_name(enum event_type type)
{
    return names[type];
}

bool event_types_of(struct slice list, uint64_t *types, struct slice *wrong)
{
    *types = list.size == 0 ? UINT64_MAX : 0;
    while (list.size > 0) {
        int type = 0;
        *wrong = slice_split(&list, ',');
        while (type < EVENT_TYPES && !slice_is(*wrong, names[type]))
            type++;
        if (type == EVENT_TYPES) return false;
        *types |= UINT64_C(1) << type;
    }
    return true;
}
