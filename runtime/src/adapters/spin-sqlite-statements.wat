
  ;; for spin:sqlite/sqlite@3.0.0
  ;; Reads as much of a statement of SQLite as it takes to know whether it changes rows.
  (core module $statements-code
    (import "heap" "memory" (memory 1))
    (import "heap" "behind" (func $behind (param i32 i32 i32 i32) (result i32)))
    (import "text" "which" (func $which (param i32 i32 i32) (result i32)))
    (data (i32.const 2688) "with insert replace update delete")
    ;; No table can be called like one of these.
    (data (i32.const 2724) "into update delete select values")
    (data (i32.const 2760) "*/\n]")
    (global $at (mut i32) (i32.const 0))
    (global $end (mut i32) (i32.const 0))
    ;; How many brackets are open.
    (global $depth (mut i32) (i32.const 0))
    (func $read (param $statement i32) (param $length i32)
      (global.set $at (local.get $statement))
      (global.set $end (i32.add (local.get $statement) (local.get $length)))
      (global.set $depth (i32.const 0)))
    ;; The byte that comes next; 0 at the end.
    (func $sign (result i32)
      (if (result i32) (i32.lt_u (global.get $at) (global.get $end))
        (then (i32.load8_u (global.get $at)))
        (else (i32.const 0))))
    (func $step (global.set $at (i32.add (global.get $at) (i32.const 1))))
    (func $takes (param $sign i32) (result i32)
      (if (i32.ne (call $sign) (local.get $sign)) (then (return (i32.const 0))))
      (call $step)
      (i32.const 1))
    (func $skip-past (param $text i32) (param $size i32)
      (local $at i32)
      (local.set $at (call $behind (global.get $at) (global.get $end) (local.get $text) (local.get $size)))
      (global.set $at (select (local.get $at) (global.get $end) (local.get $at))))
    ;; Letters, digits, what is beyond ASCII, `_`, and the `$`, `:` and `@` of parameters.
    (func $is-in-word (param $sign i32) (result i32)
      (i32.or
        (i32.or (i32.lt_u (i32.sub (i32.or (local.get $sign) (i32.const 0x20)) (i32.const 0x61)) (i32.const 26))
          (i32.lt_u (i32.sub (local.get $sign) (i32.const 0x30)) (i32.const 11)))
        (i32.or (i32.or (i32.ge_u (local.get $sign) (i32.const 0x80)) (i32.eq (local.get $sign) (i32.const 0x5f)))
          (i32.or (i32.eq (local.get $sign) (i32.const 0x24)) (i32.eq (local.get $sign) (i32.const 0x40))))))
    ;; Goes past a sign that is in no word, and past all of the comment or the quotation that it begins.
    (func $skip
      (local $sign i32)
      (local.set $sign (call $sign))
      (call $step)
      (global.set $depth (i32.add (global.get $depth)
        (i32.sub (i32.eq (local.get $sign) (i32.const 0x28)) (i32.eq (local.get $sign) (i32.const 0x29)))))
      (if (i32.or (i32.eq (local.get $sign) (i32.const 0x27))
          (i32.or (i32.eq (local.get $sign) (i32.const 0x22)) (i32.eq (local.get $sign) (i32.const 0x60))))
        (then (call $skip-past (i32.sub (global.get $at) (i32.const 1)) (i32.const 1))))
      (if (i32.eq (local.get $sign) (i32.const 0x5b)) (then (call $skip-past (i32.const 2763) (i32.const 1))))
      (if (i32.eq (local.get $sign) (i32.const 0x2d))
        (then (if (call $takes (i32.const 0x2d)) (then (call $skip-past (i32.const 2762) (i32.const 1))))))
      (if (i32.eq (local.get $sign) (i32.const 0x2f))
        (then (if (call $takes (i32.const 0x2a)) (then (call $skip-past (i32.const 2760) (i32.const 2)))))))
    ;; Which of these words the next one is: 0 for another, -1 at the end.
    (func $next-word (param $words i32) (result i32)
      (local $word i32)
      (loop $next
        (if (i32.ge_u (global.get $at) (global.get $end)) (then (return (i32.const -1))))
        (if (i32.eqz (call $is-in-word (call $sign))) (then (call $skip) (br $next))))
      (local.set $word (global.get $at))
      (loop $next (call $step) (br_if $next (call $is-in-word (call $sign))))
      (call $which (local.get $word) (i32.sub (global.get $at) (local.get $word)) (local.get $words)))
    ;; 1 for a statement that inserts, 2 for one that updates or deletes, else 0.
    (func (export "kind") (param $statement i32) (param $length i32) (result i32)
      (local $verb i32)
      (call $read (local.get $statement) (local.get $length))
      (if (i32.le_s (call $next-word (i32.const 2688)) (i32.const 0)) (then (return (i32.const 0))))
      (call $read (local.get $statement) (local.get $length))
      (loop $next
        (if (i32.lt_s (local.tee $verb (call $next-word (i32.const 2724))) (i32.const 0)) (then (return (i32.const 0))))
        (br_if $next (i32.or (i32.eqz (local.get $verb)) (global.get $depth))))
      (if (i32.eq (local.get $verb) (i32.const 1)) (then (return (i32.const 1))))
      (select (i32.const 2) (i32.const 0) (i32.le_u (local.get $verb) (i32.const 3))))
    (func (export "has") (param $statement i32) (param $length i32) (param $word i32) (result i32)
      (local $found i32)
      (call $read (local.get $statement) (local.get $length))
      (loop $next (br_if $next (i32.eqz (local.tee $found (call $next-word (local.get $word))))))
      (i32.gt_s (local.get $found) (i32.const 0))))
  (core instance $statements (instantiate $statements-code
    (with "heap" (instance $heap))
    (with "text" (instance $text))))
  ;; end
