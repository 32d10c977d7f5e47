// A driver for Drizzle ORM on SQLite. The project installs `drizzle-orm`.

import { drizzle as remote } from "drizzle-orm/sqlite-proxy";
import { open } from "./sql.js";

/** @import { DrizzleConfig } from "drizzle-orm" */
/** @import { AsyncRemoteCallback, SqliteRemoteDatabase } from "drizzle-orm/sqlite-proxy" */
/** @import { Database } from "./sql.js" */
/** @import { Value } from "./rows.js" */

/**
 * A Drizzle database. It connects on first use, so top-level code can create it.
 * @template {Record<string, unknown>} [Schema=Record<string, never>]
 * @param {DrizzleConfig<Schema> & { database?: string }} [options]
 * @returns {SqliteRemoteDatabase<Schema>}
 */
export function drizzle({ database, ...config } = {}) {
  const db = connect(database, config);
  // Transactions take turns on a second connection, so that no concurrent statement becomes part of one.
  const transactions = connect(database, config);
  /** @type {Promise<unknown>} */
  let previous = Promise.resolve();
  db.transaction = (work, settings) => {
    const result = previous.then(() => transactions.transaction(work, settings));
    previous = result.catch(() => {});
    return result;
  };
  return db;
}

/**
 * @template {Record<string, unknown>} Schema
 * @param {string | undefined} name
 * @param {DrizzleConfig<Schema>} config
 */
function connect(name, config) {
  /** @type {Database | undefined} */
  let opened;
  const connection = () => (opened ??= open(name));
  return remote(
    async (sql, params, method) => run(connection(), { sql, params, method }),
    async (batch) => connection().transaction((transaction) => batch.map((query) => run(transaction, query))),
    config,
  );
}

/**
 * @param {import("./sql.js").Executor} executor
 * @param {{ sql: string, params: Value[], method: Parameters<AsyncRemoteCallback>[2] }} query
 */
function run(executor, { sql, params, method }) {
  if (method === "run") return { rows: [], rowsAffected: executor.execute(sql, params) };
  const { rows } = executor.queryArrays(sql, params);
  return { rows: method === "get" ? rows[0] : rows };
}
