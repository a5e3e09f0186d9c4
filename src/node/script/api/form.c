/* See form.h. Only text that its type would reject gets another meaning. */
#include "node/script/api/form.h"

#include "replicated/vm/type_rules.h"

static bool accepts_empty_text(const struct type_rule *rule)
{
    if (rule->kind == TYPE_LIST) rule = rule->inner;
    if (rule->kind != TYPE_STRING && rule->kind != TYPE_BYTES) return rule->kind == TYPE_ANY;
    if (rule->one_of.size == 0) return rule->size_min == 0;

    struct mp_reader choices = mp_reader_of(rule->one_of);
    for (struct mp_item item; mp_read(&choices, &item);) {
        if (item.type == MP_STRING && item.string.size == 0) return true;
    }
    return false;
}

static enum form_meaning meaning_of_blank(const struct type_rule *record,
                                          const struct type_rule *field)
{
    if (accepts_empty_text(field)) return FORM_TEXT;
    /* Where text is required, the check reports the bound or the choices that it lacks. */
    const bool is_required = !field->is_optional && field->initial.size == 0;
    if (is_required && (field->kind == TYPE_STRING || field->kind == TYPE_BYTES)) return FORM_TEXT;
    return record->is_patch ? FORM_AMBIGUOUS : FORM_OMITTED;
}

enum form_meaning form_meaning_of(const struct type_rule *record, struct slice name,
                                  struct slice text)
{
    if (record == NULL || (text.size > 0 && !slice_is(text, "on"))) return FORM_TEXT;
    for (const struct type_rule *field = record->inner; field < record->inner + record->count;
         field++) {
        if (!slice_equal(field->name, name)) continue;
        if (text.size == 0) return meaning_of_blank(record, field);
        return field->kind == TYPE_BOOLEAN ? FORM_TRUE : FORM_TEXT;
    }
    return FORM_TEXT;
}
