#include <stdlib.h>
#include <string.h>

#include "http.h"
#include "report.h"

/* Counts a visit. Returns false if the store fails. */
static bool count(service_string_t path, uint64_t *visits) {
    service_string_t name = {(uint8_t *)"visits", strlen("visits")};
    wasi_keyvalue_store_own_bucket_t bucket;
    wasi_keyvalue_store_error_t error;
    if (!wasi_keyvalue_store_open(&name, &bucket, &error)) {
        wasi_keyvalue_store_error_free(&error);
        return false;
    }
    bool is_counted =
        wasi_keyvalue_atomics_increment(wasi_keyvalue_store_borrow_bucket(bucket), &path, 1, visits, &error);
    if (!is_counted) {
        wasi_keyvalue_store_error_free(&error);
    }
    wasi_keyvalue_store_bucket_drop_own(bucket);
    return is_counted;
}

void exports_wasi_http_incoming_handler_handle(exports_wasi_http_incoming_handler_own_incoming_request_t request,
                                               exports_wasi_http_incoming_handler_own_response_outparam_t response_out) {
    service_string_t target = {NULL, 0};
    wasi_http_types_method_incoming_request_path_with_query(wasi_http_types_borrow_incoming_request(request), &target);
    wasi_http_types_incoming_request_drop_own(request);
    service_string_t path = {(uint8_t *)"/", 1};
    if (target.len > 0) {
        const uint8_t *query = memchr(target.ptr, '?', target.len);
        path = (service_string_t){target.ptr, query == NULL ? target.len : (size_t)(query - target.ptr)};
    }
    uint64_t visits;
    char *text = count(path, &visits) ? report((const char *)path.ptr, path.len, visits) : NULL;
    if (text == NULL) {
        http_respond(response_out, 500, "Something went wrong.\n");
    } else {
        http_respond(response_out, 200, text);
    }
    free(text);
    free(target.ptr);
}
