
  ;; for fermyon:spin/sqlite@2.0.0, fermyon:spin/postgres@2.0.0, spin:sqlite/sqlite@3.0.0, spin:postgres/postgres@3.0.0, spin:postgres/postgres@4.0.0
  ;; The databases of the node, for all that Spin has of them.
  (import "wattle:sql/database@0.1.0" (instance $databases
    (export "connection" (type $connection (sub resource)))
    (export "transaction" (type $transaction (sub resource)))
    (type $value-cases (variant
      (case "null") (case "boolean" bool) (case "integer" s64) (case "real" f64) (case "text" string)
      (case "blob" (list u8))))
    (export "value" (type $value (eq $value-cases)))
    (type $answer-fields (record
      (field "columns" (list string)) (field "types" (list string)) (field "rows" (list (list $value)))))
    (export "answer" (type $answer (eq $answer-fields)))
    (type $error-cases (variant
      (case "constraint" string) (case "syntax" string) (case "no-such-table" string) (case "busy" string)
      (case "too-large" string) (case "unavailable" string) (case "refused" string) (case "rolled-back" string)
      (case "other" string)))
    (export "error" (type $error (eq $error-cases)))
    (export "[static]connection.open" (func (param "name" string)
      (result (result (own $connection) (error $error)))))
    (export "[method]connection.query" (func (param "self" (borrow $connection)) (param "statement" string)
      (param "parameters" (list $value)) (result (result $answer (error $error)))))
    (export "[method]connection.execute" (func (param "self" (borrow $connection)) (param "statement" string)
      (param "parameters" (list $value)) (result (result u64 (error $error)))))
    (export "[method]connection.begin" (func (param "self" (borrow $connection))
      (result (result (own $transaction) (error $error)))))
    (export "[method]transaction.query" (func (param "self" (borrow $transaction)) (param "statement" string)
      (param "parameters" (list $value)) (result (result $answer (error $error)))))
    (export "[static]transaction.commit" (func (param "this" (own $transaction))
      (result (result (error $error)))))))
  (alias export $databases "connection" (type $connection))
  (core func $drop-connection (canon resource.drop $connection))
  (core func $open-database (canon lower (func $databases "[static]connection.open")
    (memory (core memory $heap "memory")) (realloc (core func $heap "realloc"))))
  (core func $query-database (canon lower (func $databases "[method]connection.query")
    (memory (core memory $heap "memory")) (realloc (core func $heap "realloc"))))
  (core func $change-database (canon lower (func $databases "[method]connection.execute")
    (memory (core memory $heap "memory")) (realloc (core func $heap "realloc"))))
  (core instance $sql
    (export "open" (func $open-database))
    (export "query" (func $query-database))
    (export "execute" (func $change-database))
    (export "drop" (func $drop-connection)))
  ;; end
