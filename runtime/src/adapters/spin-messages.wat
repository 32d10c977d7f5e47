
  ;; for fermyon:spin/redis@2.0.0, fermyon:spin/mqtt@2.0.0
  (import "wattle:messaging/producer@0.1.0" (instance $producer
    (type $error-cases (variant
      (case "bad-subject" string) (case "not-allowed" string) (case "too-large" string) (case "full" string)
      (case "other" string)))
    (export "error" (type $error (eq $error-cases)))
    (type $id-fields (record (field "publisher" string) (field "sequence" u64)))
    (export "message-id" (type $id (eq $id-fields)))
    (export "publish" (func (param "subject" string) (param "body" (list u8)) (result (result (error $error)))))
    (export "publish-durable" (func (param "subject" string) (param "body" (list u8))
      (result (result $id (error $error)))))))
  (core func $publish-live (canon lower (func $producer "publish")
    (memory (core memory $heap "memory")) (realloc (core func $heap "realloc"))))
  (core func $publish-durable (canon lower (func $producer "publish-durable")
    (memory (core memory $heap "memory")) (realloc (core func $heap "realloc"))))
  (core module $messages-code
    (import "heap" "memory" (memory 1))
    (import "producer" "live" (func $live (param i32 i32 i32 i32 i32)))
    (import "producer" "durable" (func $durable (param i32 i32 i32 i32 i32)))
    ;; Both interfaces have `other` as the fourth of their errors.
    (func $fail (export "fail") (param $text i32) (param $length i32) (result i32)
      (i32.store8 (i32.const 16) (i32.const 1))
      (i32.store8 (i32.const 20) (i32.const 3))
      (i32.store (i32.const 24) (local.get $text))
      (i32.store (i32.const 28) (local.get $length))
      (i32.const 16))
    ;; Slashes and colons part a name, as dots do a subject.
    (func (export "publish") (param $name i32) (param $length i32) (param $body i32) (param $size i32)
      (param $is-durable i32) (result i32)
      (local $at i32) (local $text i32)
      (local.set $at (local.get $name))
      (block $done
        (loop $next
          (br_if $done (i32.eq (local.get $at) (i32.add (local.get $name) (local.get $length))))
          (if (i32.or (i32.eq (i32.load8_u (local.get $at)) (i32.const 0x2f))
              (i32.eq (i32.load8_u (local.get $at)) (i32.const 0x3a)))
            (then (i32.store8 (local.get $at) (i32.const 0x2e))))
          (local.set $at (i32.add (local.get $at) (i32.const 1)))
          (br $next)))
      ;; The node answers at 64. The text of an error is further back where a result has 64 bits in it.
      (if (local.get $is-durable)
        (then
          (call $durable (local.get $name) (local.get $length) (local.get $body) (local.get $size) (i32.const 64))
          (local.set $text (i32.const 76)))
        (else
          (call $live (local.get $name) (local.get $length) (local.get $body) (local.get $size) (i32.const 64))
          (local.set $text (i32.const 72))))
      (if (i32.load8_u (i32.const 64)) (then
        (return (call $fail (i32.load (local.get $text)) (i32.load offset=4 (local.get $text))))))
      (i32.store8 (i32.const 16) (i32.const 0))
      (i32.const 16)))
  (core instance $messages (instantiate $messages-code
    (with "heap" (instance $heap))
    (with "producer" (instance (export "live" (func $publish-live)) (export "durable" (func $publish-durable))))))
  ;; end
