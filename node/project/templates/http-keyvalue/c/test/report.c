#include "../src/report.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static int failures = 0;

static void says(const char *path, uint64_t visits, const char *expected) {
    char *text = report(path, strlen(path), visits);
    if (text == NULL || strcmp(text, expected) != 0) {
        fprintf(stderr, "input '%s': got '%s'\n", path, text == NULL ? "nothing" : text);
        failures++;
    }
    free(text);
}

int main(void) {
    says("/", 1, "This is the first visit to /.\n");
    says("/tea", 2, "/tea was visited 2 times.\n");
    return failures;
}
