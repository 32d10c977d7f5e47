// SQLite in memory, with a node's rules for parameters, transactions and errors.

import { lower } from "../rows.js";
import { catchUp } from "./outbox.js";
import { failure, state } from "./state.js";

/** @import { Database } from "sql.js" */
/** @import { Value, Variant } from "../rows.js" */
/** @typedef {{ bind(values: Value[]): void, get(params: null, options: { useBigInt: true }): Value[] }} WithBigInts */

// A project without SQL does not install it.
const sqlite = await import("sql.js").then((module) => module.default(), () => undefined);

/** A parameter, or a literal or comment, in which `$1` is none. */
const TOKEN = /'[^']*'|"[^"]*"|--.*|\/\*[^]*?\*\/|[$?](\d+)(?:::\w+)?|(\?|[:@$]\w+)/g;

/** @type {WeakMap<Database, Session>} */
const openTransactions = new WeakMap();

class Session {
  constructor(/** @type {Database} */ database) {
    this.database = database;
  }

  execute(/** @type {string} */ statement, /** @type {Variant[]} */ params) {
    const total = () => this.database.exec("SELECT total_changes()")[0].values[0][0];
    const before = total();
    this.query(statement, params);
    return BigInt(total() === before ? 0 : this.database.getRowsModified());
  }

  query(/** @type {string} */ statement, /** @type {Variant[]} */ params) {
    return this.#guard(() => {
      const text = numbered(statement, params.length);
      if ([...this.database.iterateStatements(text)].length !== 1) throw new Error("expected exactly one statement");
      const prepared = this.database.prepare(text);
      const exact = /** @type {WithBigInts} */ (prepared);
      try {
        exact.bind(params.map(({ val = null }) => val));
        const rows = [];
        while (prepared.step()) rows.push(exact.get(null, { useBigInt: true }).map(lower));
        return { columns: prepared.getColumnNames(), rows };
      } finally {
        prepared.free();
      }
    });
  }

  /** Runs any number of statements without parameters. */
  script(/** @type {string} */ statements) {
    this.#guard(() => this.database.exec(statements));
  }

  /** Rolls back, if this is the open transaction. */
  abort() {
    if (openTransactions.get(this.database) !== this) return;
    openTransactions.delete(this.database);
    state.uncommitted = state.draft = undefined;
    catchUp();
    // The savepoint begins a transaction if SQLite has rolled back by itself.
    this.database.exec("SAVEPOINT ending; ROLLBACK");
  }

  /**
   * @template T
   * @param {() => T} work
   */
  #guard(work) {
    const open = openTransactions.get(this.database);
    if (open !== this && this instanceof Transaction) throw failure("rolled-back", "the transaction has ended");
    if (open !== this && open) throw failure("busy", "a transaction is open on this database: run the statement in it");
    try {
      return work();
    } catch (error) {
      this.abort();
      // sql.js reports no error codes.
      const message = error instanceof Error ? error.message : String(error);
      if (message.includes("constraint failed")) throw failure("constraint", message);
      throw failure(message.startsWith("no such table") ? "no-such-table" : "syntax", message);
    }
  }
}

export class Connection extends Session {
  static open(/** @type {string} */ name) {
    if (!sqlite) throw new Error('tests with SQL need the package sql.js: run "wattle add sql" and "npm install"');
    if (!state.databases.has(name)) state.databases.set(name, new sqlite.Database().run("PRAGMA foreign_keys = ON"));
    return new Connection(/** @type {Database} */ (state.databases.get(name)));
  }

  begin() {
    this.script("BEGIN");
    const transaction = new Transaction(this.database);
    openTransactions.set(this.database, transaction);
    if (state.hasOutbox) {
      state.uncommitted ??= [];
      state.draft ??= { sent: [...state.outbox.sent], scheduled: [...state.outbox.scheduled] };
    }
    return transaction;
  }
}

export class Transaction extends Session {
  static rollBack(/** @type {Transaction} */ transaction) {
    transaction.abort();
  }

  static commit(/** @type {Transaction} */ transaction) {
    transaction.script("COMMIT");
    openTransactions.delete(transaction.database);
    state.published.push(...(state.uncommitted ?? []));
    state.outbox = state.draft ?? state.outbox;
    state.uncommitted = state.draft = undefined;
    catchUp();
  }
}

/** Rewrites `$2` as `?2`. SQLite would number the former in the order of appearance. */
function numbered(/** @type {string} */ statement, /** @type {number} */ count) {
  const names = new Set();
  let last = 0;
  const text = statement.replace(TOKEN, (token, number, name) => {
    if (number) last = Math.max(last, Number(number));
    if (name === "?" || (name && !names.has(name))) last++;
    names.add(name);
    return number ? `?${number}` : token;
  });
  if (last !== count) throw new Error(`${count} values are given, but the statement has ${last} parameters`);
  return text;
}
