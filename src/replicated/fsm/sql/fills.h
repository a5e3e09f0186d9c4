/* What the files of filled and computed columns share. fills.c describes their rules. */
#ifndef MOONCLAVE_REPLICATED_FSM_SQL_FILLS_H
#define MOONCLAVE_REPLICATED_FSM_SQL_FILLS_H

#include "replicated/fsm/sql/rows.h"

#define NAME_LENGTH (2 * ROWS_NAME_MAX) /* of a fill, with the final zero */

enum stage { RUNNING, FAILED, ENDED, PAUSED }; /* These numbers are stored. */

struct fill {
    const struct sql_table *table;
    uint32_t column;
};

/* Its keys and bounds lack the table's name, which a deploy may change. */
struct pass {
    uint64_t stage;
    uint64_t touched;             /* the ctx.index of the last batch */
    uint64_t checked;             /* the number of rows that it has passed */
    uint64_t failures, failed_ms; /* at the row `low`; the time is a stored one */
    uint64_t rows_hash;           /* PART_ROWS_HASH after the last batch */
    /* The bounds of the remaining keys, which are empty before the first batch. After a failure,
     * `low` is the key of its row. */
    struct slice low, high;
    struct slice gap; /* the key of the first row that was left without a value, or empty */
    struct slice error;
    /* These are stored only if one of them is set. */
    bool is_check;
    bool has_returned; /* It has gone back to the rows that it had skipped. */
    /* Commands have written the column while it had no fill, or it is computed, and an operator has
     * dismissed a row. */
    bool may_have_gaps;
    struct slice skipped; /* the key of the first row that it has skipped, or empty */
};

static inline const struct sql_column *column_of(struct fill fill)
{
    return &fill.table->columns[fill.column];
}

/* Returns false for a column that is missing or dormant. */
static inline bool is_declared(const struct sql_table *table, uint32_t position)
{
    return position >= table->dormant_count && position < table->column_count;
}

static inline bool is_first(struct pass pass)
{
    return pass.stage != ENDED && !pass.is_check;
}

/* Returns true if the pass must not fill a row, because a command may have cleared its value. */
static inline bool needs_consent(struct fill fill, struct pass pass)
{
    return pass.may_have_gaps && !column_of(fill)->is_computed;
}

static inline bool has_column(const struct sql_index *index, uint32_t column)
{
    for (uint32_t i = 0; i < index->column_count; i++) {
        if (index->columns[i] == column) return true;
    }
    return false;
}

static inline struct slice without_name(const struct buffer *key, struct fill fill)
{
    return key->size > 0 ? buffer_from(key, fill.table->name.size + 1) : (struct slice){0};
}

/* ---- fills.c ---- */
/* Returns the pass of a column. Its slices are valid until a pass is saved. */
struct pass fill_pass(const struct fsm *fsm, struct fill fill);
/* Stores a copy of the pass, in the open transaction. */
void fill_save_pass(struct fsm *fsm, struct fill fill, struct pass pass);

/* ---- fill_functions.c ---- */
/* Returns "TABLE.COLUMN", which is kept in `name`. */
const char *fill_name(struct fill fill, char name[NAME_LENGTH]);
/* Returns true if the function may read the column at this position. It never gets another filled
 * column, whose own pass may not have reached the row yet. */
bool fill_has_input(struct fill fill, uint32_t position);
void fill_push_function(lua_State *L, struct fill fill);
/* Pushes a table whose metatable rejects reads of other columns than the inputs. Otherwise a fill
 * would read nil after a deploy has dropped or renamed a column, and would store wrong values. */
void fill_push_model(lua_State *L, struct fill fill);
/* Calls the function at `function`, which the result of fill_push_model follows. It can change
 * nothing. Pushes its result and returns it, or raises its error. */
struct mp_item fill_compute(lua_State *L, struct fill fill, struct slice row, int function);
/* Works like fill_compute, but returns false if the function fails, or its result does not fit. */
bool fill_try_compute(lua_State *L, struct fill fill, struct slice row, int function,
                      struct mp_item *value);
/* Pushes the function and its model, and returns the function's position for fill_compute. */
int fill_prepare_call(lua_State *L, struct fill fill);
/* Returns true if the column stores both values alike. Raises an error if one does not fit. */
bool fill_is_same(lua_State *L, const struct sql_column *column, struct mp_item a,
                  struct mp_item b);

#endif
