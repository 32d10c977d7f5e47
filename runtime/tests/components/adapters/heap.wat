;; The beginning of test components that need a memory. Another file continues it, and the test closes it.
;; Offsets of values are those of the component model's canonical ABI.
(component
  ;; The memory, whose first 4 KiB are for results and texts. What a call takes beyond that is free when it has
  ;; returned, unless it lies below the floor.
  (core module $heap-code
    (memory (export "memory") 1)
    (global $floor (export "floor") (mut i32) (i32.const 4096))
    (global $top (export "top") (mut i32) (i32.const 4096))
    (func (export "realloc") (param $old i32) (param $had i32) (param $align i32) (param $size i32) (result i32)
      (local $at i32) (local $bytes i32)
      (local.set $at (i32.and
        (i32.add (global.get $top) (i32.sub (local.get $align) (i32.const 1)))
        (i32.sub (i32.const 0) (local.get $align))))
      (global.set $top (i32.add (local.get $at) (local.get $size)))
      (if (i32.lt_u (global.get $top) (local.get $at)) (then unreachable))
      (local.set $bytes (i32.shl (memory.size) (i32.const 16)))
      (if (i32.gt_u (global.get $top) (local.get $bytes))
        (then (if (i32.eq (i32.const -1) (memory.grow (i32.shr_u
            (i32.add (i32.sub (global.get $top) (local.get $bytes)) (i32.const 65535)) (i32.const 16))))
          (then unreachable))))
      (memory.copy (local.get $at) (local.get $old)
        (select (local.get $had) (local.get $size) (i32.lt_u (local.get $had) (local.get $size))))
      (local.get $at))
    (func (export "free") (param i32) (global.set $top (global.get $floor))))
  (core instance $heap (instantiate $heap-code))
