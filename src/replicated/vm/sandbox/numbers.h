/*
 * The same numbers on every machine: correctly rounded mathematics, and one text for each number.
 *
 * Lua's operator `^` calls the C function pow. The program defines that function (numbers.c), so
 * the linker gives Lua our version. A stock lua5.4 that loads the test kit keeps the pow of its C
 * library, and does not charge for `^`. That is safe, because its simulated nodes share one
 * processor.
 */
#ifndef MOONCLAVE_REPLICATED_VM_SANDBOX_NUMBERS_H
#define MOONCLAVE_REPLICATED_VM_SANDBOX_NUMBERS_H

#include "replicated/vm/sandbox/budget.h"

/* Adds math's transcendental functions to the table on top. */
void numbers_functions(lua_State *L);

#define NUMBER_TEXT_MAX 32
/* Prints a whole number faster than snprintf does. Returns the length. */
size_t numbers_text_whole(char text[NUMBER_TEXT_MAX], bool negative, uint64_t whole);

/* Call it before Lua converts the value at `at` to text. Lua would print the sign of a NaN, which
 * depends on the processor, so a NaN loses its sign. */
void numbers_prepare_text(lua_State *L, int at);

/* From now on, `^` charges this budget in this thread; null: it charges nothing. Returns the
 * previous budget, which the caller restores when the script has returned or yielded. */
struct budget *numbers_use(struct budget *budget);
/* Ends the process with a message if Lua does not call the program's pow. An error would not do,
 * because the app would then fail on this node alone. */
void numbers_verify(void);
void numbers_end_thread(void); /* Frees the constants that this thread has computed. */

#endif
