/* Strings as the component model passes them: a pointer and a length, without a terminating zero. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

#include "counter.h"

typedef counter_string_t text_t;

/* Wraps a string literal. */
text_t text(const char *literal);

/* Formats a number in decimal. */
text_t text_of_number(uint64_t number);

/* Concatenates two strings in newly allocated memory. */
text_t text_join(text_t first, text_t second);

/* Returns the part before the first occurrence of `byte`, or the whole string. */
text_t text_until(text_t whole, uint8_t byte);

/* Removes the prefix `start`, and returns whether it was present. */
bool text_strip(text_t *whole, const char *start);
