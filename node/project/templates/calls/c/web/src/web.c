/* Responds to HTTP requests with the other component's greeting. */
#include <stdlib.h>
#include <string.h>

#include "http.h"

/* Returns the other component's greeting for a name, with a newline. The caller frees it. */
static char *greeting(char *name, size_t length) {
    web_string_t asked = {(uint8_t *)name, length}, said;
    app_greeter_greeting_greet(&asked, &said);
    char *line = realloc(said.ptr, said.len + sizeof "\n");
    if (line == NULL) {
        abort();
    }
    memcpy(line + said.len, "\n", sizeof "\n");
    return line;
}

void exports_wasi_http_incoming_handler_handle(exports_wasi_http_incoming_handler_own_incoming_request_t request,
                                               exports_wasi_http_incoming_handler_own_response_outparam_t response_out) {
    size_t length;
    char *name = http_read(request, &length);
    if (name == NULL) {
        http_respond(response_out, 500, "Something went wrong.\n");
        return;
    }
    char *line = greeting(name, length);
    http_respond(response_out, 200, line);
    free(line);
    free(name);
}
