/* Handles messages. Printed output goes to the app's log. */
#include <handler.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "note.h"

/* After an error, a durable message is redelivered. */
bool exports_wattle_messaging_incoming_handler_handle(exports_wattle_messaging_incoming_handler_message_t *message,
                                                      handler_string_t *error) {
    char *line;
    bool is_text = note((const char *)message->subject.ptr, message->subject.len, (const char *)message->body.ptr,
                        message->body.len, &line);
    exports_wattle_messaging_incoming_handler_message_free(message);
    if (!is_text) {
        *error = (handler_string_t){(uint8_t *)line, strlen(line)};
        return false;
    }
    puts(line);
    fflush(stdout);
    free(line);
    return true;
}
