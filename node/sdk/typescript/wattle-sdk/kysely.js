// A dialect for Kysely on SQLite. The project installs `kysely`.

import { SqliteDialect } from "kysely";
import { positionOf } from "./rows.js";
import { open } from "./sql.js";

/** @import { CompiledQuery, DatabaseConnection, Dialect, QueryResult } from "kysely" */
/** @import { Value } from "./rows.js" */

/**
 * The `dialect` of a Kysely database. It connects on first use, so top-level code can create it.
 * @returns {Dialect}
 */
export function dialect(database = "default") {
  return new SqliteDialect({
    // Kysely's own driver runs transactions and savepoints, and lets queries take turns. Only its statements are replaced.
    database: {
      close() {},
      prepare: () => {
        throw new Error("this version of Kysely is not supported: use 0.28 or 0.29");
      },
    },
    async onCreateConnection(connection) {
      Object.assign(connection, statements(open(database)));
    },
  });
}

/**
 * @param {import("./sql.js").Database} database
 * @returns {DatabaseConnection}
 */
function statements(database) {
  /**
   * @template Row
   * @param {CompiledQuery} compiled
   * @returns {Promise<QueryResult<Row>>}
   */
  async function executeQuery({ sql, parameters }) {
    const { columns, rows } = database.queryArrays(sql, /** @type {Value[]} */ ([...parameters]));
    if (columns.length > 0) {
      const positions = columns.map((column) => positionOf(columns, column));
      return { rows: rows.map((row) => /** @type {Row} */ (Object.fromEntries(positions.map((at) => [columns[at], row[at]])))) };
    }
    if (!/^(\s|--.*|\/\*[^]*?\*\/)*(insert|replace|update|delete|with)\b/i.test(sql)) return { rows: [] };
    const { changed, id } = database.queryOne("SELECT changes() AS changed, last_insert_rowid() AS id", [], {
      changed: "bigint",
      id: "bigint",
    });
    return { rows: [], numAffectedRows: changed, insertId: changed > 0n ? id : undefined };
  }

  return {
    executeQuery,
    // A node returns a result as a whole.
    async *streamQuery(compiled) {
      yield executeQuery(compiled);
    },
  };
}
