// One SQLite database in memory, whose transaction and savepoints include the outbox.

import { lower } from "../rows.js";
import { INITIAL, lend, read } from "./counters.js";
import { catchUp } from "./outbox.js";
import { failure, state } from "./state.js";

/** @import { Value, Variant } from "../rows.js" */
/** @typedef {{ bind(values: Value[]): void, get(params: null, options: { useBigInt: true }): Value[] }} WithBigInts */
/** @typedef {{ name: string, published: number, draft?: import("./outbox.js").Tables }} Savepoint */

// A project without SQL does not install it.
const sqlite = await import("sql.js").then(
  (module) => module.default(),
  () => undefined,
);

/** A parameter, or a literal or comment, in which `$1` is none. */
const TOKEN = /'[^']*'|"[^"]*"|`[^`]*`|--.*|\/\*[^]*?\*\/|[$?](\d+)(?:::\w+)?|(\?|[:@$]\w+)/g;

/** A call of `total_changes`, or a literal, quoted name or comment, in which it is none. */
const TOTAL = /'[^']*'|"[^"]*"|`[^`]*`|\[[^\]]*\]|--.*|\/\*[^]*?\*\/|(\btotal_changes\s*\(\s*\))/gi;

export class Database {
  #sqlite;
  /** @type {object | undefined} The connection or transaction that has begun the open transaction. */ owner;
  /** @type {Savepoint[]} */ #savepoints = [];
  /** @type {WeakMap<object, import("./counters.js").Counters>} Those of each connection. */ #counters = new WeakMap();

  /** @returns {Database} */
  static named(/** @type {string} */ name) {
    if (!state.databases.has(name)) state.databases.set(name, new Database());
    return /** @type {Database} */ (state.databases.get(name));
  }

  constructor() {
    if (!sqlite) throw new Error('tests with SQL need the package sql.js: run "wattle add sql" and "npm install"');
    this.#sqlite = new sqlite.Database().run("PRAGMA foreign_keys = ON");
    // Its file then has only committed data, for `readCommitted`.
    this.#sqlite.run("PRAGMA cache_spill = OFF");
  }

  close() {
    this.#sqlite.close();
  }

  /** @returns {{ columns: string[], rows: Variant[][], changed: bigint }} */
  run(/** @type {string} */ statement, /** @type {Variant[]} */ params = [], /** @type {object} */ connection = this) {
    return classifying(() => {
      const text = numbered(statement, params.length);
      const [columns, ...others] = Array.from(this.#sqlite.iterateStatements(text), (one) => one.getColumnNames());
      if (!columns || others.length > 0) throw new Error("expected exactly one statement");
      const before = this.#counters.get(connection) ?? INITIAL;
      const ofOthers = lend(this.#sqlite, before);
      // sql.js can't replace the function with one that returns an integer.
      const prepared = this.#sqlite.prepare(text.replace(TOTAL, (token, call) => (call ? `(${call} - (${ofOthers}))` : token)));
      const exact = /** @type {WithBigInts} */ (prepared);
      try {
        exact.bind(params.map(({ val = null }) => val));
        const rows = [];
        while (prepared.step()) rows.push(exact.get(null, { useBigInt: true }).map(lower));
        // A statement that fails does not count.
        const after = read(this.#sqlite, ofOthers);
        this.#counters.set(connection, after);
        return { columns, rows, changed: BigInt(after.total === before.total ? 0 : after.changes) };
      } finally {
        prepared.free();
      }
    });
  }

  /** Runs a statement beside the open transaction. As on a node, a read sees what is committed, and a write fails. */
  readCommitted(/** @type {string} */ statement, /** @type {Variant[]} */ params, /** @type {object} */ connection) {
    // sql.js can only attach another's file, so these would describe the reader's own, empty database.
    if (/\b(sqlite_master|sqlite_schema|main\.|pragma)/i.test(statement)) throw busy();
    const reader = new Database();
    try {
      const [[, , file]] = this.#sqlite.exec("PRAGMA database_list")[0].values;
      reader.#counters = this.#counters;
      lend(reader.#sqlite, this.#counters.get(connection) ?? INITIAL);
      reader.#sqlite.run("ATTACH ? AS committed", [file]).run("PRAGMA query_only = ON");
      return reader.run(statement, params, connection);
    } catch (error) {
      throw String(error).includes("readonly database") ? busy() : error;
    } finally {
      reader.close();
    }
  }

  /** Runs any number of statements without parameters. */
  script(/** @type {string} */ statements) {
    classifying(() => this.#sqlite.exec(statements));
  }

  begin(/** @type {object} */ owner) {
    this.script("BEGIN");
    this.owner = owner;
    if (!state.hasOutbox) return;
    state.uncommitted ??= [];
    state.draft ??= copy(state.outbox);
  }

  /** Ends the transaction, even if the commit fails. */
  commit() {
    try {
      this.script("COMMIT");
      state.published.push(...(state.uncommitted ?? []));
      state.outbox = state.draft ?? state.outbox;
    } finally {
      this.abandon();
    }
  }

  /** Rolls back the open transaction, if there is one. */
  abandon() {
    if (!this.owner) return;
    // The savepoint begins a transaction if SQLite has ended it already.
    this.script("SAVEPOINT ending; ROLLBACK");
    this.owner = state.uncommitted = state.draft = undefined;
    this.#savepoints = [];
    catchUp();
  }

  /** Whether SQLite has rolled back by itself, as after `INSERT OR ROLLBACK`. */
  hasRolledBack() {
    try {
      this.script("BEGIN; ROLLBACK");
      return true;
    } catch {
      return false;
    }
  }

  /** Runs a statement on the savepoint `name`, and returns the number of savepoints that remain. */
  savepoint(/** @type {"savepoint" | "release" | "rollback-to"} */ kind, /** @type {string} */ name, /** @type {string} */ statement) {
    this.run(statement);
    if (kind === "savepoint") {
      return this.#savepoints.push({ name, published: state.uncommitted?.length ?? 0, draft: state.draft && copy(state.draft) });
    }
    const position = this.#savepoints.findLastIndex((savepoint) => savepoint.name === name);
    if (kind === "rollback-to") {
      const { published, draft } = this.#savepoints[position];
      state.uncommitted?.splice(published);
      state.draft = draft && copy(draft);
    }
    this.#savepoints.splice(kind === "release" ? position : position + 1);
    return this.#savepoints.length;
  }
}

export function busy() {
  return failure("busy", "a transaction is open on this database: run the statement in it");
}

function copy(/** @type {import("./outbox.js").Tables} */ { sent, scheduled }) {
  return { sent: [...sent], scheduled: [...scheduled] };
}

/**
 * Gives an exception the kind that it has on a node. sql.js reports no error codes.
 * @template T
 * @param {() => T} work
 */
function classifying(work) {
  try {
    return work();
  } catch (error) {
    const message = error instanceof Error ? error.message : String(error);
    if (message.includes("constraint failed")) throw failure("constraint", message);
    throw failure(message.startsWith("no such table") ? "no-such-table" : "syntax", message);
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
