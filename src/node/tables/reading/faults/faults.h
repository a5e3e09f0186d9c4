/*
 * Keeps SELECTs away from the known faults of the system's SQLite, which give wrong results without
 * an error. There are three cures, from the best to the worst:
 *
 * 1. The faulty optimization is switched off for the statement (switches.c).
 * 2. The statement is amended to an equivalent one that SQLite gets right (amendments.c).
 * 3. The statement is rejected, with advice (rejections.c).
 *
 * A cure depends only on the statement, the keys of its tables and the release of SQLite. It never
 * depends on rows or statistics, so a statement that passes a test is not rejected later.
 *
 * Each cure names the first release that is right, as sqlite3_libversion_number does, and where it
 * is known the commit with the fix in SQLite's git repository. select_answers_spec.lua has a
 * statement for each fault. A good way to find more is to run the SQL of a newer release's own
 * tests on an older release.
 */
#ifndef MOONCLAVE_NODE_TABLES_READING_FAULTS_FAULTS_H
#define MOONCLAVE_NODE_TABLES_READING_FAULTS_FAULTS_H

#include "base/error.h"
#include "node/tables/reading/faults/tokens.h"

#include <sqlite3.h>

/* Forms (tokens.h) that several cures share. */
#define SQL_RIGHT_JOIN  "right|full outer? join"
#define SQL_JOINED_CALL "right outer? join !( ("

/* Returns the set of the optimizations that would get this statement wrong. */
uint32_t sql_faulty_optimizations(const struct sql_tokens *tokens);
/* Switches this set of optimizations off, and all others on. It must be in force whenever SQLite
 * compiles the statement, which a step does again after a change of the schema or the statistics.
 */
void sql_switch_off(sqlite3 *db, uint32_t optimizations);

/* The next two functions need a statement that SQLite has compiled, and rely on its syntax. */

/* Returns FORBIDDEN, with advice, if this SQLite cannot be made to get the statement right. */
enum error_code sql_check_faults(const struct sql_tokens *tokens, struct error *error);
/* Records the amendments in the tokens. `db` must have the functions that they call. */
void sql_amend(sqlite3 *db, struct sql_tokens *tokens);
int sql_define_amendment_functions(sqlite3 *db); /* Returns SQLite's result code. */

#endif
