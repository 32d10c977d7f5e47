// `last_insert_rowid()`, `changes()` and `total_changes()` of each connection, although all share one of SQLite.

/** @typedef {{ rowId: string, changes: number, total: number }} Counters The id is a text, since it has 64 bits. */

/** @type {Counters} */
export const INITIAL = { rowId: "0", changes: 0, total: 0 };

/** SQLite has no statement that sets its counters, so this replaces one row as often as `changes()` is to report. */
const SET = `WITH RECURSIVE times (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM times WHERE n < ?2)
             REPLACE INTO temp.wattle_counters (rowid) SELECT ?1 FROM times`;

/** Lets the next statement see the id and `changes`. Returns the number of changes that others have made. */
export function lend(/** @type {import("sql.js").Database} */ shared, /** @type {Counters} */ { rowId, changes, total }) {
  const current = read(shared);
  if (current.rowId !== rowId || current.changes !== changes) {
    shared.run("CREATE TEMP TABLE IF NOT EXISTS wattle_counters (unused)").run(SET, [rowId, changes]);
    if (changes === 0) shared.run("DELETE FROM temp.wattle_counters WHERE 0");
  }
  return read(shared).total - total;
}

/** @returns {Counters} */
export function read(/** @type {import("sql.js").Database} */ shared, ofOthers = 0) {
  const [[rowId, changes, total]] = shared.exec("SELECT CAST(last_insert_rowid() AS TEXT), changes(), total_changes()")[0].values;
  return { rowId: String(rowId), changes: Number(changes), total: Number(total) - ofOthers };
}
