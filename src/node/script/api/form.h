/*
 * What the text of an HTML form's field or of a URL's parameter means for its declared type. A
 * browser sends empty text for a field that is left blank, and "on" for a ticked checkbox.
 *
 * The node that receives a request applies this before the types are checked, so it is not
 * replicated behaviour, and JSON keeps its exact meaning.
 */
#ifndef MOONCLAVE_NODE_SCRIPT_API_FORM_H
#define MOONCLAVE_NODE_SCRIPT_API_FORM_H

#include "base/buffer.h"

struct type_rule;

enum form_meaning {
    FORM_TEXT,      /* The text is checked as it is. */
    FORM_OMITTED,   /* The field is blank, and its type has no empty text. */
    FORM_AMBIGUOUS, /* The same in a patch, where the sender may want to keep or clear the value. */
    FORM_TRUE,
};

/* Returns the meaning of a field that is given once. `record` is null if nothing is declared. */
enum form_meaning form_meaning_of(const struct type_rule *record, struct slice name,
                                  struct slice text);

#endif
