
  ;; for spin:sqlite/sqlite@3.0.0
  ;; Runs statements, and keeps the last rowid and the number of changes of a component's connection. SQLite has both
  ;; with each of the node's connections, which callers take in turns: only a transaction stays on one of them.
  (alias export $databases "transaction" (type $transaction))
  (core func $drop-transaction (canon resource.drop $transaction))
  (core func $begin-transaction (canon lower (func $databases "[method]connection.begin")
    (memory (core memory $heap "memory")) (realloc (core func $heap "realloc"))))
  (core func $query-transaction (canon lower (func $databases "[method]transaction.query")
    (memory (core memory $heap "memory")) (realloc (core func $heap "realloc"))))
  (core func $commit-transaction (canon lower (func $databases "[static]transaction.commit")
    (memory (core memory $heap "memory")) (realloc (core func $heap "realloc"))))
  ;; A connection has 24 bytes below the floor of the heap: the node's handle at 0, the rowid at 8, the changes at 16.
  ;; The node answers a component's statement at 64, and those of the adapter at 128.
  (core module $counters-code
    (import "heap" "memory" (memory 1))
    (import "heap" "floor" (global $floor (mut i32)))
    (import "heap" "top" (global $top (mut i32)))
    (import "heap" "realloc" (func $realloc (param i32 i32 i32 i32) (result i32)))
    (import "text" "constant" (func $constant (param i32) (result i32 i32)))
    (import "statements" "kind" (func $kind (param i32 i32) (result i32)))
    (import "statements" "has" (func $has (param i32 i32 i32) (result i32)))
    (import "sql" "query" (func $query (param i32 i32 i32 i32 i32 i32)))
    (import "sql" "execute" (func $execute (param i32 i32 i32 i32 i32 i32)))
    (import "sql" "drop" (func $close (param i32)))
    (import "transaction" "begin" (func $begin (param i32 i32)))
    (import "transaction" "query" (func $query-in (param i32 i32 i32 i32 i32 i32)))
    (import "transaction" "commit" (func $commit (param i32 i32)))
    (import "transaction" "drop" (func $roll-back (param i32)))
    (data (i32.const 2768) "returning")
    (data (i32.const 2780) "last_insert_rowid")
    (data (i32.const 2800) "SELECT last_insert_rowid(), changes()")
    (data (i32.const 2840) "CREATE TEMP TABLE wattle_last_rowid (unused)")
    (data (i32.const 2888) "INSERT INTO temp.wattle_last_rowid (rowid) VALUES (?)")
    (data (i32.const 2944) "the database does not tell its last rowid: link the component to one of SQLite")
    ;; The last connection that was closed, which names the one before it at 0.
    (global $closed (mut i32) (i32.const 0))
    (global $transaction (mut i32) (i32.const 0))
    ;; What the node's connection had when it was last asked.
    (global $rowid (mut i64) (i64.const 0))
    (global $changes (mut i64) (i64.const 0))
    ;; Frees all else that the call has taken.
    (func (export "new") (param $handle i32) (result i32)
      (local $connection i32)
      (if (local.tee $connection (global.get $closed))
        (then (global.set $closed (i32.load (local.get $connection))))
        (else
          (global.set $top (global.get $floor))
          (local.set $connection (call $realloc (i32.const 0) (i32.const 0) (i32.const 8) (i32.const 24)))
          (global.set $floor (global.get $top))))
      (memory.fill (local.get $connection) (i32.const 0) (i32.const 24))
      (i32.store (local.get $connection) (local.get $handle))
      (local.get $connection))
    (func (export "drop") (param $connection i32)
      (call $close (i32.load (local.get $connection)))
      (i32.store (local.get $connection) (global.get $closed))
      (global.set $closed (local.get $connection)))
    ;; Whether the answer at 128 is an error, which takes the place of the answer at 64 then.
    (func $has-failed (result i32)
      (if (i32.load8_u (i32.const 128)) (then (memory.copy (i32.const 64) (i32.const 128) (i32.const 16))))
      (i32.load8_u (i32.const 128)))
    ;; Whether a statement of the adapter fails. Its parameter, if it has one, is at 160.
    (func $fails (param $statement i32) (param $count i32) (result i32)
      (call $query-in (global.get $transaction) (call $constant (local.get $statement))
        (i32.const 160) (local.get $count) (i32.const 128))
      (call $has-failed))
    (func $fails-to-count (result i32)
      (local $row i32)
      (if (call $fails (i32.const 2800) (i32.const 0)) (then (return (i32.const 1))))
      (block $wrong
        (br_if $wrong (i32.eqz (i32.load (i32.const 152))))
        (local.set $row (i32.load (i32.const 148)))
        (br_if $wrong (i32.ne (i32.load offset=4 (local.get $row)) (i32.const 2)))
        (global.set $rowid (i64.load offset=8 (i32.load (local.get $row))))
        (global.set $changes (i64.load offset=24 (i32.load (local.get $row))))
        (return (i32.const 0)))
      (i32.store8 (i32.const 64) (i32.const 1))
      (i32.store (i32.const 72) (call $constant (i32.const 2944)) (local.set $row))
      (i32.store (i32.const 76) (local.get $row))
      (i32.const 1))
    ;; Gives the node's connection a rowid. The node closes a connection that has a temporary table, and opens another.
    (func $fails-to-set (param $rowid i64) (result i32)
      (if (call $fails (i32.const 2840) (i32.const 0)) (then (return (i32.const 1))))
      (i32.store8 (i32.const 160) (i32.const 2))
      (i64.store (i32.const 168) (local.get $rowid))
      (call $fails (i32.const 2888) (i32.const 1)))
    ;; Runs a statement in a transaction, and says whether it has to be run again. A statement that depends on the rowid
    ;; finds the component's own.
    (func $try (param $connection i32) (param $statement i32) (param $length i32) (param $values i32) (param $count i32)
      (param $kind i32) (param $depends i32) (result i32)
      (local $own i64) (local $before i64)
      (local.set $own (i64.load offset=8 (local.get $connection)))
      (call $begin (i32.load (local.get $connection)) (i32.const 128))
      (if (call $has-failed) (then (return (i32.const 0))))
      (global.set $transaction (i32.load (i32.const 132)))
      (block $failed
        (br_if $failed (call $fails-to-count))
        (local.set $before (global.get $rowid))
        (if (i32.and (local.get $depends) (i64.ne (local.get $before) (local.get $own))) (then
          (br_if $failed (call $fails-to-set (local.get $own)))
          (local.set $before (local.get $own))))
        (call $query-in (global.get $transaction) (local.get $statement) (local.get $length) (local.get $values)
          (local.get $count) (i32.const 64))
        (br_if $failed (i32.load8_u (i32.const 64)))
        (br_if $failed (call $fails-to-count))
        (if (i64.ne (global.get $rowid) (local.get $before))
          (then (local.set $own (global.get $rowid)))
          ;; The rowid is still that of another caller. The statement may have inserted a row with the same one, or have
          ;; updated on a conflict, or have a table without rowids: it tells which when it starts from the own one.
          (else (if (i32.and (i64.ne (local.get $before) (local.get $own))
              (i32.and (i32.eq (local.get $kind) (i32.const 1)) (i64.ne (global.get $changes) (i64.const 0))))
            (then
              (call $roll-back (global.get $transaction))
              (return (i32.const 1))))))
        (call $commit (global.get $transaction) (i32.const 128))
        (if (call $has-failed) (then (return (i32.const 0))))
        (i64.store offset=8 (local.get $connection) (local.get $own))
        (if (local.get $kind) (then (i64.store offset=16 (local.get $connection) (global.get $changes))))
        (return (i32.const 0)))
      (call $roll-back (global.get $transaction))
      (i32.const 0))
    ;; Leaves at 64 what the node answers to a query.
    (func (export "run") (param $connection i32) (param $statement i32) (param $length i32) (param $values i32)
      (param $count i32)
      (local $kind i32) (local $depends i32)
      (local.set $kind (call $kind (local.get $statement) (local.get $length)))
      (local.set $depends (call $has (local.get $statement) (local.get $length) (i32.const 2780)))
      (if (i32.eqz (i32.or (local.get $kind) (local.get $depends))) (then
        (return (call $query (i32.load (local.get $connection)) (local.get $statement) (local.get $length)
          (local.get $values) (local.get $count) (i32.const 64)))))
      ;; The node counts the changes of a statement that gives no rows. It has the number, or an error, at 136.
      (if (i32.and (i32.eq (local.get $kind) (i32.const 2)) (i32.eqz (i32.or (local.get $depends)
          (call $has (local.get $statement) (local.get $length) (i32.const 2768)))))
        (then
          (call $execute (i32.load (local.get $connection)) (local.get $statement) (local.get $length)
            (local.get $values) (local.get $count) (i32.const 128))
          (memory.fill (i32.const 64) (i32.const 0) (i32.const 28))
          (if (i32.load8_u (i32.const 128))
            (then
              (i32.store8 (i32.const 64) (i32.const 1))
              (memory.copy (i32.const 68) (i32.const 136) (i32.const 12)))
            (else (i64.store offset=16 (local.get $connection) (i64.load (i32.const 136)))))
          (return)))
      (loop $again
        (br_if $again (local.tee $depends (call $try (local.get $connection) (local.get $statement) (local.get $length)
          (local.get $values) (local.get $count) (local.get $kind) (local.get $depends)))))))
  (core instance $counters (instantiate $counters-code
    (with "heap" (instance $heap))
    (with "text" (instance $text))
    (with "statements" (instance $statements))
    (with "sql" (instance $sql))
    (with "transaction" (instance
      (export "begin" (func $begin-transaction)) (export "query" (func $query-transaction))
      (export "commit" (func $commit-transaction)) (export "drop" (func $drop-transaction))))))
  ;; end
