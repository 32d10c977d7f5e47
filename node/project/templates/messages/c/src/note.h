#pragma once

#include <stdbool.h>
#include <stddef.h>

/* Formats a message's log line, which the caller frees. If the body is not text, returns false with an error line. */
bool note(const char *subject, size_t subject_length, const char *body, size_t length, char **line);
