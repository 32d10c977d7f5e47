;; Answers GET with status 201 and the body of an outgoing request, or with 500 plus the case of its error and the error's
;; text. POST uses `forward` instead. The test replaces RC with the version. Results are written to address 0.
(module
  (import "wasi:io/poll@RC" "poll-one" (func $wait (param i32)))
  (import "wasi:io/streams@RC" "[method]input-stream.blocking-read" (func $read (param i32 i64 i32)))
  (import "wasi:io/streams@RC" "[method]output-stream.blocking-write-and-flush" (func $write (param i32 i32 i32 i32)))
  (import "wasi:io/streams@RC" "[method]output-stream.forward" (func $forward (param i32 i32 i32)))
  (import "wasi:io/streams@RC" "[resource-drop]output-stream" (func $close (param i32)))
  (import "wasi:clocks/monotonic-clock@RC" "subscribe" (func $alarm (param i64 i32) (result i32)))
  (import "wasi:http/types@RC" "[constructor]fields" (func $fields (param i32 i32) (result i32)))
  (import "wasi:http/types@RC" "[method]incoming-request.method" (func $method (param i32 i32)))
  (import "wasi:http/types@RC" "[constructor]outgoing-request"
    (func $request (param i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32) (result i32)))
  (import "wasi:http/types@RC" "[method]future-incoming-response.subscribe" (func $arrival (param i32) (result i32)))
  (import "wasi:http/types@RC" "[method]future-incoming-response.get" (func $get (param i32 i32)))
  (import "wasi:http/types@RC" "[method]incoming-response.consume" (func $consume (param i32 i32)))
  (import "wasi:http/types@RC" "[method]incoming-body.stream" (func $input (param i32 i32)))
  (import "wasi:http/types@RC" "[constructor]outgoing-response" (func $response (param i32 i32) (result i32)))
  (import "wasi:http/types@RC" "[method]outgoing-response.write" (func $body (param i32 i32)))
  (import "wasi:http/types@RC" "[method]outgoing-body.write" (func $output (param i32 i32)))
  (import "wasi:http/types@RC" "[static]outgoing-body.finish" (func $finish (param i32 i32 i32)))
  (import "wasi:http/types@RC" "[static]response-outparam.set" (func $set (param i32 i32 i32 i32 i32)))
  (import "wasi:http/outgoing-handler@RC" "handle" (func $send (param i32 i32 i32 i32 i32 i32 i32 i32 i32)))
  (memory (export "memory") 1)
  ;; The list of one header at 64, its name and value, and the path and host.
  (data (i32.const 64) "\50\00\00\00\04\00\00\00\54\00\00\00\03\00\00\00" "from" "old" "/path" "up.example")
  (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) (i32.const 1024))
  (func $handle (result i32) (i32.load (i32.const 4)))

  ;; Sets the response, and returns its body. The stream of that is then the result at 0.
  (func $respond (param $out i32) (param $status i32) (result i32) (local $response i32) (local $body i32)
    (local.set $response (call $response (local.get $status) (call $fields (i32.const 64) (i32.const 1))))
    (call $body (local.get $response) (i32.const 0))
    (local.set $body (call $handle))
    (call $set (local.get $out) (i32.const 0) (local.get $response) (i32.const 0) (i32.const 0))
    (call $output (local.get $body) (i32.const 0))
    (local.get $body))

  (func (export "wasi:http/incoming-handler@RC#handle") (param $incoming i32) (param $out i32)
    (local $future i32) (local $input i32) (local $status i32) (local $text i32) (local $length i32) (local $body i32)
    (call $wait (call $alarm (i64.const 1000) (i32.const 0)))
    (call $send
      (call $request
        (i32.const 3) (i32.const 0) (i32.const 0) ;; PUT
        (i32.const 1) (i32.const 87) (i32.const 5)
        (i32.const 1) (i32.const 0) (i32.const 0) (i32.const 0) ;; HTTP
        (i32.const 1) (i32.const 92) (i32.const 10)
        (call $fields (i32.const 64) (i32.const 1)))
      (i32.const 1) (i32.const 1) (i32.const 1500) (i32.const 0) (i32.const 0) (i32.const 1) (i32.const 20)
      (i32.const 0))
    (local.set $future (call $handle))
    (call $wait (call $arrival (local.get $future)))
    (call $get (local.get $future) (i32.const 0))
    (if (i32.load8_u (i32.const 8))
      (then
        (local.set $status (i32.add (i32.const 500) (i32.load8_u (i32.const 12))))
        (local.set $text (i32.load (i32.const 16)))
        (local.set $length (i32.load (i32.const 20))))
      (else
        (local.set $status (i32.const 201))
        (call $consume (i32.load (i32.const 12)) (i32.const 0))
        (call $input (call $handle) (i32.const 0))
        (local.set $input (call $handle))
        (call $read (local.get $input) (i64.const 999) (i32.const 0))
        (local.set $text (i32.load (i32.const 4)))
        (local.set $length (i32.load (i32.const 8)))))
    (call $method (local.get $incoming) (i32.const 32))
    (local.set $body (call $respond (local.get $out) (local.get $status)))
    (if (i32.load8_u (i32.const 32)) (then (call $forward (call $handle) (local.get $input) (i32.const 32))))
    (call $write (call $handle) (local.get $text) (local.get $length) (i32.const 32))
    (call $close (call $handle))
    (call $finish (local.get $body) (i32.const 0) (i32.const 0))))
