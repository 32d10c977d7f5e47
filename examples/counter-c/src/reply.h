/* A short plain-text HTTP response. */
#pragma once

#include "text.h"

/* `allow` is the value of the Allow header, or null. Errors are ignored: they mean that the client has disconnected. */
void reply(wasi_http_types_own_response_outparam_t outparam, uint16_t status, const char *allow, text_t body);
