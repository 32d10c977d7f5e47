
  ;; for fermyon:spin/redis@2.0.0, spin:sqlite/sqlite@3.0.0, spin:postgres/postgres@3.0.0, spin:postgres/postgres@4.0.0
  ;; Writes and compares texts. What is written goes to the top of the heap, so parts that follow each other are one
  ;; text. A constant is a text in the first 4 KiB that ends before the next zero.
  (core module $text-code
    (import "heap" "memory" (memory 1))
    (import "heap" "top" (global $top (mut i32)))
    (import "heap" "realloc" (func $realloc (param i32 i32 i32 i32) (result i32)))
    (func $constant (export "constant") (param $at i32) (result i32 i32)
      (local $end i32)
      (local.set $end (local.get $at))
      (loop $next (if (i32.load8_u (local.get $end)) (then
        (local.set $end (i32.add (local.get $end) (i32.const 1)))
        (br $next))))
      (local.get $at) (i32.sub (local.get $end) (local.get $at)))
    ;; What was written since the top of the heap was there.
    (func (export "since") (param $start i32) (result i32 i32)
      (local.get $start) (i32.sub (global.get $top) (local.get $start)))
    (func $byte (export "byte") (param $byte i32)
      (i32.store8 (call $realloc (i32.const 0) (i32.const 0) (i32.const 1) (i32.const 1)) (local.get $byte)))
    (func (export "bytes") (param $at i32) (param $length i32)
      (drop (call $realloc (local.get $at) (local.get $length) (i32.const 1) (local.get $length))))
    ;; A number without a sign, of at least so many digits.
    (func $digits (export "digits") (param $number i64) (param $width i32)
      (if (i32.or (i64.gt_u (local.get $number) (i64.const 9)) (i32.gt_s (local.get $width) (i32.const 1))) (then
        (call $digits (i64.div_u (local.get $number) (i64.const 10)) (i32.sub (local.get $width) (i32.const 1)))))
      (call $byte (i32.add (i32.const 0x30) (i32.wrap_i64 (i64.rem_u (local.get $number) (i64.const 10))))))
    (func (export "number") (param $number i64)
      (if (i64.lt_s (local.get $number) (i64.const 0)) (then
        (call $byte (i32.const 0x2d))
        (local.set $number (i64.sub (i64.const 0) (local.get $number)))))
      (call $digits (local.get $number) (i32.const 1)))
    (func $upper (param $at i32) (result i32)
      (local $byte i32)
      (local.set $byte (i32.load8_u (local.get $at)))
      (select (i32.sub (local.get $byte) (i32.const 0x20)) (local.get $byte)
        (i32.lt_u (i32.sub (local.get $byte) (i32.const 0x61)) (i32.const 26))))
    ;; Which of the words in a constant a text is, in any letter case, counted from 1; 0 if it is none of them.
    ;; Blanks part the words.
    (func (export "which") (param $at i32) (param $length i32) (param $word i32) (result i32)
      (local $place i32) (local $size i32) (local $differs i32)
      (loop $words
        (local.set $place (i32.add (local.get $place) (i32.const 1)))
        (local.set $size (i32.const 0))
        (local.set $differs (i32.const 0))
        (loop $letters (if (i32.gt_u (i32.load8_u (local.get $word)) (i32.const 0x20)) (then
          (if (i32.lt_u (local.get $size) (local.get $length)) (then
            (local.set $differs (i32.or (local.get $differs)
              (i32.ne (call $upper (local.get $word)) (call $upper (i32.add (local.get $at) (local.get $size))))))))
          (local.set $size (i32.add (local.get $size) (i32.const 1)))
          (local.set $word (i32.add (local.get $word) (i32.const 1)))
          (br $letters))))
        (if (i32.and (i32.eqz (local.get $differs)) (i32.eq (local.get $size) (local.get $length)))
          (then (return (local.get $place))))
        (if (i32.load8_u (local.get $word)) (then
          (local.set $word (i32.add (local.get $word) (i32.const 1)))
          (br $words))))
      (i32.const 0)))
  (core instance $text (instantiate $text-code (with "heap" (instance $heap))))
  ;; end
