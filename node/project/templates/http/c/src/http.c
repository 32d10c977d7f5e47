#include "http.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* The maximum size of one `blocking-write-and-flush`. */
#define MAX_WRITE 4096
#define MAX_READ 65536

struct content {
    char *bytes;
    size_t length, capacity;
};

static bool append_bytes(struct content *content, service_list_u8_t chunk) {
    if (content->capacity - content->length < chunk.len) {
        size_t capacity = 2 * content->capacity + chunk.len;
        char *bytes = realloc(content->bytes, capacity);
        if (bytes == NULL) {
            return false;
        }
        content->bytes = bytes;
        content->capacity = capacity;
    }
    memcpy(content->bytes + content->length, chunk.ptr, chunk.len);
    content->length += chunk.len;
    return true;
}

static bool read_all(wasi_http_types_own_input_stream_t stream, struct content *content) {
    for (;;) {
        service_list_u8_t chunk;
        wasi_io_streams_stream_error_t error;
        if (!wasi_io_streams_method_input_stream_blocking_read(
                wasi_io_streams_borrow_input_stream(stream), MAX_READ, &chunk, &error)) {
            bool is_end = error.tag == WASI_IO_STREAMS_STREAM_ERROR_CLOSED;
            wasi_io_streams_stream_error_free(&error);
            return is_end;
        }
        bool has_room = append_bytes(content, chunk);
        service_list_u8_free(&chunk);
        if (!has_room) {
            return false;
        }
    }
}

char *http_read(wasi_http_types_own_incoming_request_t request, size_t *length) {
    struct content content = {malloc(1), 0, 1};
    bool is_whole = false;
    wasi_http_types_own_incoming_body_t body;
    if (wasi_http_types_method_incoming_request_consume(wasi_http_types_borrow_incoming_request(request), &body)) {
        wasi_http_types_own_input_stream_t stream;
        if (wasi_http_types_method_incoming_body_stream(wasi_http_types_borrow_incoming_body(body), &stream)) {
            is_whole = read_all(stream, &content);
            wasi_io_streams_input_stream_drop_own(stream);
        }
        wasi_http_types_incoming_body_drop_own(body);
    }
    wasi_http_types_incoming_request_drop_own(request);
    if (!is_whole) {
        free(content.bytes);
        return NULL;
    }
    *length = content.length;
    return content.bytes;
}

static void append(wasi_http_types_own_fields_t headers, const char *name, const char *value) {
    service_string_t field = {(uint8_t *)name, strlen(name)};
    wasi_http_types_field_value_t bytes = {(uint8_t *)value, strlen(value)};
    wasi_http_types_header_error_t error;
    wasi_http_types_method_fields_append(wasi_http_types_borrow_fields(headers), &field, &bytes, &error);
}

static void write_all(wasi_http_types_own_output_stream_t stream, const char *text, size_t length) {
    while (length > 0) {
        service_list_u8_t now = {(uint8_t *)text, length < MAX_WRITE ? length : MAX_WRITE};
        wasi_io_streams_stream_error_t error;
        if (!wasi_io_streams_method_output_stream_blocking_write_and_flush(
                wasi_io_streams_borrow_output_stream(stream), &now, &error)) {
            wasi_io_streams_stream_error_free(&error);
            return;
        }
        text += now.len;
        length -= now.len;
    }
}

void http_respond(wasi_http_types_own_response_outparam_t out, uint16_t status, const char *text) {
    char length[24];
    snprintf(length, sizeof length, "%zu", strlen(text));
    wasi_http_types_own_fields_t headers = wasi_http_types_constructor_fields();
    append(headers, "content-type", "text/plain; charset=utf-8");
    append(headers, "content-length", length);
    wasi_http_types_own_outgoing_response_t response = wasi_http_types_constructor_outgoing_response(headers);
    wasi_http_types_borrow_outgoing_response_t borrowed = wasi_http_types_borrow_outgoing_response(response);
    wasi_http_types_method_outgoing_response_set_status_code(borrowed, status);
    wasi_http_types_own_outgoing_body_t body;
    bool has_body = wasi_http_types_method_outgoing_response_body(borrowed, &body);
    wasi_http_types_result_own_outgoing_response_error_code_t result = {.is_err = false, .val.ok = response};
    wasi_http_types_static_response_outparam_set(out, &result);
    if (!has_body) {
        return;
    }
    wasi_http_types_own_output_stream_t stream;
    if (wasi_http_types_method_outgoing_body_write(wasi_http_types_borrow_outgoing_body(body), &stream)) {
        write_all(stream, text, strlen(text));
        wasi_io_streams_output_stream_drop_own(stream);
    }
    wasi_http_types_error_code_t error;
    wasi_http_types_static_outgoing_body_finish(body, NULL, &error);
}
