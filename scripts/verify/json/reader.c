/* Reads texts from standard input, each after its size as a uint32_t. For each it prints a line
 * with a tab after the result of each function: "=" and the msgpack in hexadecimal, or an error. */
#include "replicated/codecs/json.h"

#include <stdio.h>
#include <stdlib.h>

static void print(enum error_code code, struct buffer *value, const struct error *error)
{
    fputs(code ? error->text : "=", stdout);
    for (size_t i = 0; i < value->size; i++) {
        putchar_unlocked("0123456789abcdef"[value->data[i] >> 4]);
        putchar_unlocked("0123456789abcdef"[value->data[i] & 15]);
    }
    putchar('\t');
    buffer_clear(value);
}

int main(void)
{
    struct buffer value = {0};
    struct error error;
    for (uint32_t size; fread(&size, sizeof size, 1, stdin) == 1;) {
        uint8_t *bytes = malloc(size); /* The exact size lets a sanitizer see reads past the end. */
        if (!bytes || fread(bytes, 1, size, stdin) != size) return 1;
        const struct slice text = slice_of(bytes, size);
        bool rounded = false;
        print(json_to_value(text, &value, &error), &value, &error);
        print(json_to_data(text, &value, &error), &value, &error);
        const enum error_code code = json_to_data_noting(text, &rounded, &value, &error);
        print(code, &value, &error);
        puts(rounded && !code ? "rounded" : "");
        free(bytes);
    }
    buffer_deinit(&value);
    return 0;
}
