/* The counters in the bucket. */
#pragma once

#include "text.h"

/* A number as text or, if `failed`, an error message for the HTTP client. */
typedef struct {
    bool failed;
    text_t text;
} count_t;

/* Increments a counter, and returns its new value. */
count_t counts_increment(text_t key);

/* Returns a counter without changing it. */
count_t counts_read(text_t key);
