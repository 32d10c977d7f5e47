#pragma once

#include <stddef.h>

/* Returns a greeting for a name. The caller frees the text. */
char *greeting(const char *name, size_t length);
