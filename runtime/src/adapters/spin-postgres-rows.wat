
  ;; for spin:postgres/postgres@3.0.0, spin:postgres/postgres@4.0.0
  ;; Says a node's answer in Spin's way. A value has its kind at 0, and what it is at 8. Columns and values count their
  ;; kinds alike. A value has the kind of its column if it fits that, and else the one that the node gives it.
  (core module $rows-code
    (import "heap" "memory" (memory 1))
    (import "heap" "realloc" (func $realloc (param i32 i32 i32 i32) (result i32)))
    (import "text" "which" (func $which (param i32 i32 i32) (result i32)))
    (data (i32.const 3232)
      "bool int2 int4 int8 float4 float8 text varchar bpchar bytea date time timestamp timestamptz uuid jsonb numeric")
    ;; The kind of any other type, and of each of those.
    (data (i32.const 3352) "\18\00\02\03\04\05\06\07\07\07\08\09\0a\0b\0b\0d\0e\0f")
    ;; The kind of a value to Spin, by its kind to a node.
    (data (i32.const 3376) "\18\00\04\06\07\08")
    ;; The text that is being read, and whether it is as expected so far.
    (global $at (mut i32) (i32.const 0))
    (global $end (mut i32) (i32.const 0))
    (global $fits (mut i32) (i32.const 0))
    (func $takes (param $sign i32) (result i32)
      (if (i32.ge_u (global.get $at) (global.get $end)) (then (return (i32.const 0))))
      (if (i32.ne (i32.load8_u (global.get $at)) (local.get $sign)) (then (return (i32.const 0))))
      (global.set $at (i32.add (global.get $at) (i32.const 1)))
      (i32.const 1))
    (func $expect (param $is-so i32) (global.set $fits (i32.and (global.get $fits) (local.get $is-so))))
    ;; A number of so many digits. A fraction may have fewer.
    (func $digits (param $left i32) (param $is-fraction i32) (result i32)
      (local $number i32) (local $digit i32)
      (loop $next
        (local.set $number (i32.mul (local.get $number) (i32.const 10)))
        (local.set $digit (if (result i32) (i32.lt_u (global.get $at) (global.get $end))
          (then (i32.sub (i32.load8_u (global.get $at)) (i32.const 0x30)))
          (else (i32.const 10))))
        (if (i32.lt_u (local.get $digit) (i32.const 10))
          (then
            (local.set $number (i32.add (local.get $number) (local.get $digit)))
            (global.set $at (i32.add (global.get $at) (i32.const 1))))
          (else (call $expect (local.get $is-fraction))))
        (br_if $next (local.tee $left (i32.sub (local.get $left) (i32.const 1)))))
      (local.get $number))
    (func $part (param $sign i32) (result i32)
      (call $expect (call $takes (local.get $sign)))
      (call $digits (i32.const 2) (i32.const 0)))
    (func $date (param $to i32)
      (i32.store (local.get $to) (i32.mul
        (select (i32.const -1) (i32.const 1) (call $takes (i32.const 0x2d))) (call $digits (i32.const 4) (i32.const 0))))
      (i32.store8 offset=4 (local.get $to) (call $part (i32.const 0x2d)))
      (i32.store8 offset=5 (local.get $to) (call $part (i32.const 0x2d))))
    ;; Gives the nanoseconds.
    (func $time (param $to i32) (result i32)
      (i32.store8 (local.get $to) (call $digits (i32.const 2) (i32.const 0)))
      (i32.store8 offset=1 (local.get $to) (call $part (i32.const 0x3a)))
      (i32.store8 offset=2 (local.get $to) (call $part (i32.const 0x3a)))
      (if (result i32) (call $takes (i32.const 0x2e))
        (then (call $digits (i32.const 9) (i32.const 1)))
        (else (i32.const 0))))
    ;; Whether the text at a place is a date (9), a time (10) or both (11), which takes its place then.
    (func $is-read (param $content i32) (param $kind i32) (result i32)
      (global.set $at (i32.load (local.get $content)))
      (global.set $end (i32.add (global.get $at) (i32.load offset=4 (local.get $content))))
      (global.set $fits (i32.const 1))
      (if (i32.eq (local.get $kind) (i32.const 10))
        (then (i32.store (i32.const 164) (call $time (i32.const 160))))
        (else (call $date (i32.const 160))))
      (if (i32.eq (local.get $kind) (i32.const 11)) (then
        (if (i32.eqz (call $takes (i32.const 0x54))) (then (call $expect (call $takes (i32.const 0x20)))))
        (i32.store (i32.const 172) (call $time (i32.const 166)))
        (drop (call $takes (i32.const 0x5a)))))
      (call $expect (i32.eq (global.get $at) (global.get $end)))
      (if (global.get $fits) (then (memory.copy (local.get $content) (i32.const 160) (i32.const 16))))
      (global.get $fits))
    ;; The kind that a value gets in a column, which its content is made to fit.
    (func $fit (param $content i32) (param $kind i32) (param $column i32) (result i32)
      (local $number i64)
      (local.set $number (i64.load (local.get $content)))
      (block $fits
        (if (i32.eq (local.get $kind) (i32.const 4)) (then
          (br_if $fits (i32.and (i32.eq (local.get $column) (i32.const 2))
            (i64.eq (i64.extend16_s (local.get $number)) (local.get $number))))
          (br_if $fits (i32.and (i32.eq (local.get $column) (i32.const 3))
            (i64.eq (i64.extend32_s (local.get $number)) (local.get $number))))))
        (if (i32.and (i32.eq (local.get $kind) (i32.const 6)) (i32.eq (local.get $column) (i32.const 5))) (then
          (f32.store (local.get $content) (f32.demote_f64 (f64.reinterpret_i64 (local.get $number))))
          (br $fits)))
        (if (i32.eq (local.get $kind) (i32.const 7)) (then
          ;; UUIDs, JSON and decimals stay the text that they are.
          (br_if $fits (i32.lt_u (i32.sub (local.get $column) (i32.const 13)) (i32.const 3)))
          (if (i32.lt_u (i32.sub (local.get $column) (i32.const 9)) (i32.const 3))
            (then (br_if $fits (call $is-read (local.get $content) (local.get $column)))))))
        (return (local.get $kind)))
      (local.get $column))
    ;; The node's answer has the names of columns at 132, their types at 140 and rows at 148. A column has 20 bytes: its
    ;; name, its kind, and the name of its type. Version 3 has no place for the last one.
    (func $columns (param $size i32) (param $other i32) (result i32)
      (local $columns i32) (local $to i32) (local $place i32) (local $type i32) (local $kind i32)
      (local.set $to (local.tee $columns (call $realloc (i32.const 0) (i32.const 0) (i32.const 4)
        (i32.mul (i32.load (i32.const 136)) (i32.const 20)))))
      (loop $next (if (i32.lt_u (local.get $place) (i32.load (i32.const 136))) (then
        (memory.copy (local.get $to) (i32.add (i32.load (i32.const 132)) (i32.shl (local.get $place) (i32.const 3)))
          (i32.const 8))
        (local.set $type (i32.add (i32.load (i32.const 140)) (i32.shl (local.get $place) (i32.const 3))))
        (local.set $kind (i32.load8_u offset=3352
          (call $which (i32.load (local.get $type)) (i32.load offset=4 (local.get $type)) (i32.const 3232))))
        (i32.store8 offset=8 (local.get $to)
          (select (local.get $kind) (local.get $other) (i32.lt_u (local.get $kind) (local.get $other))))
        (memory.copy (i32.add (local.get $to) (i32.const 12)) (local.get $type) (i32.const 8))
        (local.set $to (i32.add (local.get $to) (local.get $size)))
        (local.set $place (i32.add (local.get $place) (i32.const 1)))
        (br $next))))
      (local.get $columns))
    ;; Writes Spin's answer at 20, for values and columns of these sizes. The last kind is null of a value, and `other`
    ;; of a column.
    (func (export "from-node") (param $value-size i32) (param $column-size i32) (param $last i32)
      (local $row i32) (local $end i32) (local $from i32) (local $to i32) (local $left i32) (local $column i32)
      (local $kind i32)
      (i32.store (i32.const 20) (call $columns (local.get $column-size) (local.get $last)))
      (i32.store (i32.const 24) (i32.load (i32.const 136)))
      (memory.copy (i32.const 28) (i32.const 148) (i32.const 8))
      (local.set $row (i32.load (i32.const 148)))
      (local.set $end (i32.add (local.get $row) (i32.shl (i32.load (i32.const 152)) (i32.const 3))))
      (loop $rows (if (i32.lt_u (local.get $row) (local.get $end)) (then
        (local.set $from (i32.load (local.get $row)))
        (local.set $left (i32.load offset=4 (local.get $row)))
        (local.set $column (i32.load (i32.const 20)))
        (i32.store (local.get $row) (local.tee $to
          (call $realloc (i32.const 0) (i32.const 0) (i32.const 8) (i32.mul (local.get $left) (local.get $value-size)))))
        (loop $values (if (local.get $left) (then
          (i64.store offset=8 (local.get $to) (i64.load offset=8 (local.get $from)))
          (local.set $kind (i32.load8_u offset=8 (local.get $column)))
          (local.set $kind (call $fit (i32.add (local.get $to) (i32.const 8))
            (i32.load8_u offset=3376 (i32.load8_u (local.get $from)))
            (select (local.get $kind) (i32.const 24) (i32.lt_u (local.get $kind) (local.get $last)))))
          (i32.store8 (local.get $to)
            (select (local.get $kind) (local.get $last) (i32.lt_u (local.get $kind) (local.get $last))))
          (local.set $from (i32.add (local.get $from) (i32.const 16)))
          (local.set $to (i32.add (local.get $to) (local.get $value-size)))
          (local.set $column (i32.add (local.get $column) (local.get $column-size)))
          (local.set $left (i32.sub (local.get $left) (i32.const 1)))
          (br $values))))
        (local.set $row (i32.add (local.get $row) (i32.const 8)))
        (br $rows))))))
  (core instance $postgres-rows (instantiate $rows-code (with "heap" (instance $heap)) (with "text" (instance $text))))
  ;; end
