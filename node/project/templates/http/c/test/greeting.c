#include "../src/greeting.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static int failures = 0;

static void greets(const char *name, const char *expected) {
    char *text = greeting(name, strlen(name));
    if (text == NULL || strcmp(text, expected) != 0) {
        fprintf(stderr, "input '%s': got '%s'\n", name, text == NULL ? "nothing" : text);
        failures++;
    }
    free(text);
}

int main(void) {
    greets(" Ada \n", "Hello, Ada!\n");
    greets("", "Hello, world!\n");
    return failures;
}
