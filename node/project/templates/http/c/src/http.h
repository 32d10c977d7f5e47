/* Helpers that read whole requests and write whole responses over the streams of `wasi:http`. */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <service.h>

/* Returns the request's whole body, which the caller frees, or null if it is incomplete. */
char *http_read(wasi_http_types_own_incoming_request_t request, size_t *length);

/* Sends a text response. Errors are ignored, because they mean that the client is gone. */
void http_respond(wasi_http_types_own_response_outparam_t out, uint16_t status, const char *text);
