
  ;; for fermyon:spin/redis@2.0.0
  ;; Sets, with a key for each member: callers that add at the same time don't overwrite each other. To find the
  ;; members, the whole bucket is listed. A name that has no marker is no set, and needs no listing.
  (core module $sets-code
    (import "heap" "memory" (memory 1))
    (import "heap" "top" (global $top (mut i32)))
    (import "heap" "realloc" (func $realloc (param i32 i32 i32 i32) (result i32)))
    (import "heap" "behind" (func $behind (param i32 i32 i32 i32) (result i32)))
    (import "text" "bytes" (func $bytes (param i32 i32)))
    (import "keys" "of-member" (func $of-member (param i32 i32 i32 i32) (result i32 i32)))
    (import "keys" "of-marker" (func $of-marker (param i32 i32) (result i32 i32)))
    (import "keys" "unescape" (func $unescape (param i32 i32) (result i32)))
    (import "bucket" "set" (func $set (param i32 i32 i32 i32)))
    (import "bucket" "has" (func $has (param i32 i32) (result i32)))
    (import "bucket" "delete" (func $delete (param i32 i32) (result i32)))
    (import "bucket" "increment" (func $increment (param i32 i32 i64) (result i64)))
    (import "bucket" "list" (func $list (param i32 i64) (result i32)))
    (import "bucket" "delete-many" (func $delete-many (param i32 i32)))
    (func $item (param $at i32) (result i32 i32) (i32.load (local.get $at)) (i32.load offset=4 (local.get $at)))
    (func $is-marked (param $name i32) (param $length i32) (result i32)
      (call $has (call $of-marker (local.get $name) (local.get $length))))
    (func $mark (param $name i32) (param $length i32)
      (if (i32.eqz (call $is-marked (local.get $name) (local.get $length))) (then
        (call $set (call $of-marker (local.get $name) (local.get $length)) (i32.const 0) (i32.const 0)))))
    ;; How many members were new. A member is a counter, so that it is new to one of the callers that add it at the
    ;; same time. The set is marked before, in case the call breaks off, and after, in case it was deleted meanwhile.
    (func (export "add") (param $name i32) (param $length i32) (param $member i32) (param $left i32) (result i32)
      (local $added i32)
      (if (i32.eqz (local.get $left)) (then (return (i32.const 0))))
      (call $mark (local.get $name) (local.get $length))
      (loop $next
        (local.set $added (i32.add (local.get $added) (i64.eq (i64.const 1) (call $increment
          (call $of-member (local.get $name) (local.get $length) (call $item (local.get $member))) (i64.const 1)))))
        (local.set $member (i32.add (local.get $member) (i32.const 8)))
        (br_if $next (local.tee $left (i32.sub (local.get $left) (i32.const 1)))))
      (call $mark (local.get $name) (local.get $length))
      (local.get $added))
    ;; How many members were there.
    (func (export "remove") (param $name i32) (param $length i32) (param $member i32) (param $left i32) (result i32)
      (local $removed i32)
      (loop $next (if (local.get $left) (then
        (local.set $removed (i32.add (local.get $removed)
          (call $delete (call $of-member (local.get $name) (local.get $length) (call $item (local.get $member))))))
        (local.set $member (i32.add (local.get $member) (i32.const 8)))
        (local.set $left (i32.sub (local.get $left) (i32.const 1)))
        (br $next))))
      (local.get $removed))
    (func $begins (param $at i32) (param $length i32) (param $prefix i32) (param $size i32) (result i32)
      (if (i32.lt_u (local.get $length) (local.get $size)) (then (return (i32.const 0))))
      (i32.ne (i32.const 0) (call $behind
        (local.get $at) (i32.add (local.get $at) (local.get $size)) (local.get $prefix) (local.get $size))))
    ;; Writes the keys that begin so, each behind its length, and says how many. They take the place of the page in
    ;; which they came: a large bucket needs no more memory than a small one.
    (func $gather (param $prefix i32) (param $size i32) (result i32)
      (local $count i32) (local $page i32) (local $kept i32) (local $key i32) (local $end i32)
      (i32.store8 (i32.const 80) (i32.const 0))
      (loop $pages
        (local.set $page (global.get $top))
        (if (i32.eqz (call $list (i32.load8_u (i32.const 80)) (i64.load (i32.const 88)))) (then (return (i32.const 0))))
        (local.set $kept (global.get $top))
        (local.set $key (i32.load (i32.const 72)))
        (local.set $end (i32.add (local.get $key) (i32.shl (i32.load (i32.const 76)) (i32.const 3))))
        (loop $keys (if (i32.lt_u (local.get $key) (local.get $end)) (then
          (if (call $begins (call $item (local.get $key)) (local.get $prefix) (local.get $size)) (then
            (call $bytes (i32.add (local.get $key) (i32.const 4)) (i32.const 4))
            (call $bytes (call $item (local.get $key)))
            (local.set $count (i32.add (local.get $count) (i32.const 1)))))
          (local.set $key (i32.add (local.get $key) (i32.const 8)))
          (br $keys))))
        (memory.copy (local.get $page) (local.get $kept) (i32.sub (global.get $top) (local.get $kept)))
        (global.set $top (i32.add (local.get $page) (i32.sub (global.get $top) (local.get $kept))))
        (br_if $pages (i32.load8_u (i32.const 80))))
      (local.get $count))
    ;; FNV-1a.
    (func $hash (param $at i32) (param $left i32) (result i32)
      (local $hash i32)
      (local.set $hash (i32.const 0x811c9dc5))
      (loop $next
        (local.set $hash (i32.mul (i32.xor (local.get $hash) (i32.load8_u (local.get $at))) (i32.const 0x01000193)))
        (local.set $at (i32.add (local.get $at) (i32.const 1)))
        (br_if $next (local.tee $left (i32.sub (local.get $left) (i32.const 1)))))
      (local.get $hash))
    ;; Puts a gathered key into a hash table of so many places, and says whether it is new there.
    (func $is-new (param $key i32) (param $length i32) (param $table i32) (param $places i32) (result i32)
      (local $place i32) (local $at i32) (local $other i32)
      (local.set $place (call $hash (local.get $key) (local.get $length)))
      (loop $next
        (local.set $place (i32.rem_u (i32.add (local.get $place) (i32.const 1)) (local.get $places)))
        (local.set $at (i32.add (local.get $table) (i32.shl (local.get $place) (i32.const 2))))
        (if (local.tee $other (i32.load (local.get $at))) (then
          (br_if $next (i32.ne (i32.load align=1 (i32.sub (local.get $other) (i32.const 4))) (local.get $length)))
          (br_if $next (i32.eqz
            (call $begins (local.get $other) (local.get $length) (local.get $key) (local.get $length))))
          (return (i32.const 0)))))
      (i32.store (local.get $at) (local.get $key))
      (i32.const 1))
    ;; The list of the keys that begin so. Each is in it once, though a store may name it on several pages.
    (func $keys (param $prefix i32) (param $size i32) (result i32 i32)
      (local $key i32) (local $length i32) (local $left i32) (local $list i32) (local $to i32) (local $table i32)
      (local $places i32)
      (local.set $key (global.get $top))
      (local.set $left (call $gather (local.get $prefix) (local.get $size)))
      (local.set $places (i32.shl (local.get $left) (i32.const 1)))
      (local.set $to (local.tee $list
        (call $realloc (i32.const 0) (i32.const 0) (i32.const 4) (i32.shl (local.get $left) (i32.const 4)))))
      (local.set $table (i32.add (local.get $list) (i32.shl (local.get $left) (i32.const 3))))
      (memory.fill (local.get $table) (i32.const 0) (i32.shl (local.get $places) (i32.const 2)))
      (loop $next (if (local.get $left) (then
        (local.set $length (i32.load align=1 (local.get $key)))
        (local.set $key (i32.add (local.get $key) (i32.const 4)))
        (if (call $is-new (local.get $key) (local.get $length) (local.get $table) (local.get $places)) (then
          (i32.store (local.get $to) (local.get $key))
          (i32.store offset=4 (local.get $to) (local.get $length))
          (local.set $to (i32.add (local.get $to) (i32.const 8)))))
        (local.set $key (i32.add (local.get $key) (local.get $length)))
        (local.set $left (i32.sub (local.get $left) (i32.const 1)))
        (br $next))))
      (local.get $list) (i32.shr_u (i32.sub (local.get $to) (local.get $list)) (i32.const 3)))
    ;; What the keys of a set's members begin with.
    (func $prefix (param $name i32) (param $length i32) (result i32 i32)
      (call $of-member (local.get $name) (local.get $length) (i32.const 0) (i32.const 0)))
    (func $members (export "members") (param $name i32) (param $length i32) (result i32 i32)
      (local $size i32) (local $list i32) (local $count i32) (local $at i32)
      (if (i32.eqz (call $is-marked (local.get $name) (local.get $length))) (then (return (i32.const 0) (i32.const 0))))
      (call $keys (call $prefix (local.get $name) (local.get $length)) (local.tee $size))
      (local.set $count)
      (local.set $list)
      (local.set $at (i32.add (local.get $list) (i32.shl (local.get $count) (i32.const 3))))
      (loop $next (if (i32.gt_u (local.get $at) (local.get $list)) (then
        (local.set $at (i32.sub (local.get $at) (i32.const 8)))
        (i32.store (local.get $at) (i32.add (i32.load (local.get $at)) (local.get $size)))
        (i32.store offset=4 (local.get $at)
          (call $unescape (i32.load (local.get $at)) (i32.sub (i32.load offset=4 (local.get $at)) (local.get $size))))
        (br $next))))
      (local.get $list) (local.get $count))
    (func (export "count") (param $name i32) (param $length i32) (result i32)
      (return (call $members (local.get $name) (local.get $length))))
    ;; Deletes a set, and says whether it had members. They go before the marker, in case the call breaks off, and once
    ;; more after it: one that was added in between would stay without a marker.
    (func (export "delete") (param $name i32) (param $length i32) (result i32)
      (local $count i32)
      (if (i32.eqz (call $is-marked (local.get $name) (local.get $length))) (then (return (i32.const 0))))
      (call $delete-many (call $keys (call $prefix (local.get $name) (local.get $length))) (local.tee $count))
      (drop (call $delete (call $of-marker (local.get $name) (local.get $length))))
      (call $delete-many (call $keys (call $prefix (local.get $name) (local.get $length))))
      (i32.ne (local.get $count) (i32.const 0))))
  (core instance $redis-sets (instantiate $sets-code
    (with "heap" (instance $heap))
    (with "text" (instance $text))
    (with "keys" (instance $redis-keys))
    (with "bucket" (instance $redis-bucket))))
  ;; end
