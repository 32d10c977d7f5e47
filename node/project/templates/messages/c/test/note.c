#include "../src/note.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static int failures = 0;

static void says(const char *body, bool is_text, const char *expected) {
    char *line;
    if (note("notes.tea", strlen("notes.tea"), body, strlen(body), &line) != is_text || strcmp(line, expected) != 0) {
        fprintf(stderr, "input '%s': got '%s'\n", body, line);
        failures++;
    }
    free(line);
}

int main(void) {
    says(" is ready\n", true, "tea: is ready");
    says("\xff", false, "notes.tea: expected text");
    return failures;
}
