// SQL databases. Parameters are `$1`, `$2` and so on.

import * as host from "#host/sql";
import { WattleError } from "./error.js";
import { call } from "./internal.js";
import { decodeRow, lift, lower } from "./rows.js";

/** @import { Row, Shape, Value } from "./rows.js" */

/** Opens a database. */
export function open(name = "default") {
  return new Database(name);
}

/** A database or a transaction, which runs statements. */
export class Executor {
  #session;

  /** @param {import("./rows.js").Session} session */
  constructor(session) {
    this.#session = session;
  }

  /**
   * Runs a statement, and returns the number of rows that it has inserted, changed or deleted.
   * @param {string} statement
   * @param {Value[]} params
   */
  execute(statement, params = []) {
    return Number(call(() => this.#session.execute(statement, params.map(lower))));
  }

  /**
   * Returns all rows. A shape such as `{ id: "number", note: "string?" }` types them, and is checked for each row.
   * @template {Shape} [const S=Shape]
   * @param {string} statement
   * @param {Value[]} params
   * @param {S} [shape]
   * @returns {Row<S>[]}
   */
  query(statement, params = [], shape) {
    const { columns, rows } = call(() => this.#session.query(statement, params.map(lower)));
    return Array.from(rows, (row) => /** @type {Row<S>} */ (decodeRow(columns, row, shape)));
  }

  /**
   * Returns the names of the columns, which may repeat, and each row as an array.
   * @param {string} statement
   * @param {Value[]} params
   * @returns {{ columns: string[], rows: Value[][] }}
   */
  queryArrays(statement, params = []) {
    const { columns, rows } = call(() => this.#session.query(statement, params.map(lower)));
    return { columns: Array.from(columns), rows: Array.from(rows, (row) => Array.from(row, lift)) };
  }

  /**
   * Returns the only row. Any other number of rows is an error.
   * @template {Shape} [const S=Shape]
   * @param {string} statement
   * @param {Value[]} params
   * @param {S} [shape]
   * @returns {Row<S>}
   */
  queryOne(statement, params = [], shape) {
    const rows = this.query(statement, params, shape);
    if (rows.length === 1) return rows[0];
    throw new WattleError(rows.length ? "invalid" : "not-found", `expected one row, but got ${rows.length}: ${statement}`);
  }
}

/** A connection, on which each statement is its own transaction, except after the statement `BEGIN`. */
export class Database extends Executor {
  #connection;

  /** @param {string} name */
  constructor(name) {
    const connection = call(() => host.Connection.open(name));
    super(connection);
    this.#connection = connection;
  }

  /**
   * Runs `work` in a transaction, which commits if it returns or resolves, and no statement has failed.
   * @template T
   * @param {(transaction: Executor) => T} work
   * @returns {T}
   */
  transaction(work) {
    const transaction = call(() => this.#connection.begin());
    const commit = (/** @type {T} */ value) => {
      call(() => host.Transaction.commit(transaction));
      return value;
    };
    const rollBack = (/** @type {unknown} */ error) => {
      try {
        host.Transaction.rollBack(transaction);
      } catch {
        // It ends without a commit anyway, and the first error is the cause.
      }
      throw error;
    };
    let result;
    try {
      result = work(new Executor(transaction));
    } catch (error) {
      return rollBack(error);
    }
    return result instanceof Promise ? /** @type {T} */ (result.then(commit, rollBack)) : commit(result);
  }
}
