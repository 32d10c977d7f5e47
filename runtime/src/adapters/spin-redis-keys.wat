
  ;; for fermyon:spin/redis@2.0.0
  ;; How values and sets are called in the bucket. With ^ in the place of the byte 1f:
  ;;   NAME          a value
  ;;   NAME^:MEMBER  a member of a set
  ;;   NAME^set      the marker of a set
  ;; Within a name or a member, that byte and each one that is not UTF-8 is ^ and two hexadecimal digits. So no name is
  ;; taken for another one, and a grant of what keys begin with holds for sets, too.
  (core module $keys-code
    (import "heap" "memory" (memory 1))
    (import "heap" "top" (global $top (mut i32)))
    (import "heap" "is-text" (func $is-text (param i32 i32) (result i32)))
    (import "text" "byte" (func $byte (param i32)))
    (import "text" "bytes" (func $bytes (param i32 i32)))
    (import "text" "since" (func $since (param i32) (result i32 i32)))
    (data (i32.const 2056) "0123456789abcdef")
    (data (i32.const 2072) "\1f:")
    (data (i32.const 2076) "\1fset")
    (func $escape (param $at i32) (param $left i32)
      (local $first i32) (local $size i32)
      (loop $next (if (local.get $left) (then
        (local.set $first (i32.load8_u (local.get $at)))
        (local.set $size (i32.add
          (i32.add (i32.const 1) (i32.ge_u (local.get $first) (i32.const 0xc0)))
          (i32.add (i32.ge_u (local.get $first) (i32.const 0xe0)) (i32.ge_u (local.get $first) (i32.const 0xf0)))))
        (if (i32.gt_u (local.get $size) (local.get $left)) (then (local.set $size (local.get $left))))
        (if (i32.and (i32.ne (local.get $first) (i32.const 0x1f)) (call $is-text (local.get $at) (local.get $size)))
          (then (call $bytes (local.get $at) (local.get $size)))
          (else
            (local.set $size (i32.const 1))
            (call $byte (i32.const 0x1f))
            (call $byte (i32.load8_u offset=2056 (i32.shr_u (local.get $first) (i32.const 4))))
            (call $byte (i32.load8_u offset=2056 (i32.and (local.get $first) (i32.const 15))))))
        (local.set $at (i32.add (local.get $at) (local.get $size)))
        (local.set $left (i32.sub (local.get $left) (local.get $size)))
        (br $next)))))
    (func (export "of-value") (param $name i32) (param $length i32) (result i32 i32)
      (global.get $top)
      (call $escape (local.get $name) (local.get $length))
      (call $since))
    (func (export "of-member") (param $name i32) (param $length i32) (param $member i32) (param $size i32)
      (result i32 i32)
      (global.get $top)
      (call $escape (local.get $name) (local.get $length))
      (call $bytes (i32.const 2072) (i32.const 2))
      (call $escape (local.get $member) (local.get $size))
      (call $since))
    (func (export "of-marker") (param $name i32) (param $length i32) (result i32 i32)
      (global.get $top)
      (call $escape (local.get $name) (local.get $length))
      (call $bytes (i32.const 2076) (i32.const 4))
      (call $since))
    (func $digit (param $sign i32) (result i32)
      (i32.sub (local.get $sign)
        (select (i32.const 0x57) (i32.const 0x30) (i32.gt_u (local.get $sign) (i32.const 0x39)))))
    ;; Turns the end of a key back into its member, in the same place, and says how long that is.
    (func (export "unescape") (param $start i32) (param $length i32) (result i32)
      (local $at i32) (local $to i32) (local $end i32) (local $byte i32)
      (local.set $at (local.tee $to (local.get $start)))
      (local.set $end (i32.add (local.get $start) (local.get $length)))
      (loop $next (if (i32.lt_u (local.get $at) (local.get $end)) (then
        (local.set $byte (i32.load8_u (local.get $at)))
        (if (i32.and (i32.eq (local.get $byte) (i32.const 0x1f))
            (i32.lt_u (i32.add (local.get $at) (i32.const 2)) (local.get $end)))
          (then
            (local.set $byte (i32.or (i32.shl (call $digit (i32.load8_u offset=1 (local.get $at))) (i32.const 4))
              (call $digit (i32.load8_u offset=2 (local.get $at)))))
            (local.set $at (i32.add (local.get $at) (i32.const 2)))))
        (i32.store8 (local.get $to) (local.get $byte))
        (local.set $at (i32.add (local.get $at) (i32.const 1)))
        (local.set $to (i32.add (local.get $to) (i32.const 1)))
        (br $next))))
      (i32.sub (local.get $to) (local.get $start))))
  (core instance $redis-keys (instantiate $keys-code (with "heap" (instance $heap)) (with "text" (instance $text))))
  ;; end
