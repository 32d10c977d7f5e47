#pragma once

#include <stddef.h>
#include <stdint.h>

/* Formats the visit count of a path. The caller frees the text. */
char *report(const char *path, size_t length, uint64_t visits);
