;; A component for tests: it executes one SQL statement when it starts, and traps if that fails.
(component
  (import "wattle:sql/database@0.1.0" (instance $database
    (export "connection" (type $connection (sub resource)))
    (type $value-definition (variant
      (case "null") (case "boolean" bool) (case "integer" s64) (case "real" f64) (case "text" string) (case "blob" (list u8))))
    (export "value" (type $value (eq $value-definition)))
    (type $error-definition (variant
      (case "constraint" string) (case "syntax" string) (case "no-such-table" string) (case "busy" string)
      (case "too-large" string) (case "unavailable" string) (case "refused" string) (case "rolled-back" string)
      (case "other" string)))
    (export "error" (type $error (eq $error-definition)))
    (export "[static]connection.open" (func (param "name" string) (result (result (own $connection) (error $error)))))
    (export "[method]connection.execute"
      (func (param "self" (borrow $connection)) (param "statement" string) (param "parameters" (list $value))
        (result (result u64 (error $error)))))))

  (core module $heap
    (memory (export "memory") 1)
    (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 4096)))
  (core instance $heap (instantiate $heap))
  (alias core export $heap "memory" (core memory $memory))
  (alias core export $heap "realloc" (core func $realloc))
  (core func $open (canon lower (func $database "[static]connection.open") (memory $memory) (realloc $realloc)))
  (core func $execute (canon lower (func $database "[method]connection.execute") (memory $memory) (realloc $realloc)))

  (core module $main
    (import "host" "memory" (memory 1))
    (import "host" "open" (func $open (param i32 i32 i32)))
    (import "host" "execute" (func $execute (param i32 i32 i32 i32 i32 i32)))
    (data (i32.const 64) "default")
    ;; Replaced with a text of 100 bytes.
    (data (i32.const 128) "STATEMENT")
    ;; The results are written to the addresses 0 and 16. Their first byte is 1 for an error.
    (func $migrate
      (call $open (i32.const 64) (i32.const 7) (i32.const 0))
      (call $execute (i32.load (i32.const 4)) (i32.const 128) (i32.const 100) (i32.const 0) (i32.const 0) (i32.const 16))
      (if (i32.load8_u (i32.const 16)) (then unreachable)))
    (start $migrate))
  (core instance (instantiate $main
    (with "host" (instance (export "memory" (memory $memory)) (export "open" (func $open)) (export "execute" (func $execute)))))))
