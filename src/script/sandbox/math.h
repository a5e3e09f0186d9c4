/*
 * The same numbers on every machine: correctly rounded mathematics (numbers.c), also within Lua's own operators
 * (numbers_bind.c).
 */
#ifndef MOONCLAVE_SCRIPT_SANDBOX_MATH_H
#define MOONCLAVE_SCRIPT_SANDBOX_MATH_H

#include "script/sandbox/budget.h"

void numbers_functions(lua_State *L);    /* adds sin, cos, tan, asin, acos, atan, exp and log to the table on top */
void numbers_functions_51(lua_State *L); /* those of Lua 5.1: also atan2, sinh, cosh, tanh and log10 */
double numbers_power(struct budget *budget, double x, double y);

#define NUMBER_TEXT_MAX 32
/* As "%.*g" on x86-64, where a computed NaN is "-nan". At least 14 digits. Returns the length. */
size_t numbers_text_51(char text[NUMBER_TEXT_MAX], double number, int digits);
size_t numbers_text_whole(char text[NUMBER_TEXT_MAX], bool negative, uint64_t whole); /* faster than snprintf */

/* From now on, in this thread, `^` is numbers_power and a NaN becomes "nan" as text. Null: both are the C library's.
 * While the budget says `lua51`, a float becomes text as in Lua 5.1: "5", not "5.0".
 * Returns the budget before: restore it when the script has returned or yielded. */
struct budget *numbers_use(struct budget *budget);
/* Ends the process with a message if numbers_use has no effect on this Lua. An error would not do: the app would fail
 * on this node alone. */
void numbers_verify(void);

#endif
