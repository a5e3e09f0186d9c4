/*
 * See float_text.h. Commands see this text, so it must be the same on every node.
 *
 * The C++ standard defines the output of to_chars with a precision as that of printf, and it is
 * several times faster. The shortest form of to_chars would be faster still, but it has other
 * digits for subnormal numbers and for some powers of two.
 */
#include "replicated/codecs/float_text.h"

#include <cassert>
#include <charconv>
#include <cstdlib>

/* The library of gcc 11 reports subnormal numbers as out of range, so strtod decides whenever
 * from_chars fails. */
static double read_back(const char *text, const char *end)
{
    double number = 0;
    if (std::from_chars(text, end, number).ec == std::errc()) return number;
    return std::strtod(text, nullptr);
}

void float_text_write(char *text, size_t capacity, double number)
{
    for (int digits = 15; digits <= 17; digits++) {
        std::to_chars_result written =
            std::to_chars(text, text + capacity - 1, number, std::chars_format::general, digits);
        assert(written.ec == std::errc());
        *written.ptr = 0;

        if (digits == 17 || read_back(text, written.ptr) == number) return;
    }
}
