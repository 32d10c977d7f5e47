// Connections and transactions, with a node's rules for `BEGIN`, savepoints and errors.

import { parse } from "./control.js";
import { Database, busy } from "./database.js";
import { failure } from "./state.js";

/** @import { Variant } from "../rows.js" */
/** @import { Control } from "./control.js" */

/** The savepoint that stands for a `BEGIN` inside a transaction of the function `begin`. */
const BLOCK = "wattle_block";

const NOTHING = { columns: [], rows: [], changed: 0n };

export class Connection {
  #name;
  /** Whether a savepoint has begun the transaction, so that releasing it commits. */
  #isImplicit = false;
  /** @type {Database | undefined} The database that has rolled back the transaction, until a statement ends that. */
  #failed;

  static open(/** @type {string} */ name) {
    Database.named(name);
    return new Connection(name);
  }

  constructor(/** @type {string} */ name) {
    this.#name = name;
  }

  execute(/** @type {string} */ statement, /** @type {Variant[]} */ params) {
    return this.query(statement, params).changed;
  }

  query(/** @type {string} */ statement, /** @type {Variant[]} */ params) {
    const control = controlOf(statement, params);
    const database = Database.named(this.#name);
    if (!control && database.owner && database.owner !== this) return database.readCommitted(statement, params, this);
    try {
      if (!control) return this.#usable(database).run(statement, params, this);
      this.#control(database, control, statement);
      return NOTHING;
    } catch (error) {
      if (database.owner === this && database.hasRolledBack()) this.#failed = database;
      throw error;
    }
  }

  /** Runs any number of statements without parameters. */
  script(/** @type {string} */ statements) {
    this.#usable(Database.named(this.#name)).script(statements);
  }

  begin() {
    const database = Database.named(this.#name);
    const transaction = new Transaction(database, this);
    this.#begin(database, transaction);
    return transaction;
  }

  #control(/** @type {Database} */ database, /** @type {Control} */ control, /** @type {string} */ statement) {
    if (control.kind === "begin") return this.#begin(database, this);
    if (database.owner !== this) {
      // Error handlers roll back after a failed COMMIT, too.
      if (control.kind === "end" && !control.commits && !control.chains) return;
      if (control.kind !== "savepoint") throw failure("refused", "no transaction is open on this connection: run BEGIN first");
      this.#begin(database, this);
      this.#isImplicit = true;
    }
    if (control.kind === "end") {
      try {
        if (control.commits) this.#usable(database).commit();
      } finally {
        database.abandon();
      }
      if (control.chains) this.#begin(database, this);
    } else if (this.#usable(database).savepoint(control.kind, control.name, statement) === 0 && this.#isImplicit) {
      database.commit();
    }
  }

  #begin(/** @type {Database} */ database, /** @type {object} */ owner) {
    if (database.owner === this)
      throw failure("refused", "a transaction is already open on this connection: end it first, or use SAVEPOINT");
    this.#usable(database).begin(owner);
    this.#isImplicit = false;
    this.#failed = undefined;
  }

  #usable(/** @type {Database} */ database) {
    if (!database.owner) return database;
    if (database.owner !== this) throw busy();
    if (this.#failed === database) throw failure("rolled-back", "the transaction was rolled back: run ROLLBACK, and begin again");
    return database;
  }
}

/** A transaction of the function `begin`, which the first error rolls back. */
export class Transaction {
  #database;
  #connection;
  #hasBlock = false;

  static rollBack(/** @type {Transaction} */ transaction) {
    if (transaction.#database.owner === transaction) transaction.#database.abandon();
  }

  static commit(/** @type {Transaction} */ transaction) {
    transaction.#usable().commit();
  }

  constructor(/** @type {Database} */ database, /** @type {Connection} */ connection) {
    this.#database = database;
    this.#connection = connection;
  }

  execute(/** @type {string} */ statement, /** @type {Variant[]} */ params) {
    return this.query(statement, params).changed;
  }

  query(/** @type {string} */ statement, /** @type {Variant[]} */ params) {
    const database = this.#usable();
    try {
      const control = controlOf(statement, params);
      if (!control) return database.run(statement, params, this.#connection);
      if (control.kind === "begin") this.#openBlock();
      else if (control.kind === "end") this.#closeBlock(control.commits, control.chains);
      else database.savepoint(control.kind, control.name, statement);
      return NOTHING;
    } catch (error) {
      database.abandon();
      throw error;
    }
  }

  #openBlock() {
    if (this.#hasBlock) throw failure("refused", "a block is already open in this transaction: end it first, or use SAVEPOINT");
    this.#database.savepoint("savepoint", BLOCK, `SAVEPOINT ${BLOCK}`);
    this.#hasBlock = true;
  }

  #closeBlock(/** @type {boolean} */ commits, /** @type {boolean} */ chains) {
    if (!this.#hasBlock) throw failure("refused", "no block is open in this transaction: run BEGIN first");
    if (!commits) this.#database.savepoint("rollback-to", BLOCK, `ROLLBACK TO ${BLOCK}`);
    this.#database.savepoint("release", BLOCK, `RELEASE ${BLOCK}`);
    this.#hasBlock = false;
    if (chains) this.#openBlock();
  }

  #usable() {
    if (this.#database.owner !== this) throw failure("rolled-back", "the transaction has ended");
    return this.#database;
  }
}

function controlOf(/** @type {string} */ statement, /** @type {Variant[]} */ params) {
  const control = parse(statement);
  if (control && params.length > 0) throw failure("syntax", "a transaction statement takes no parameters");
  return control;
}
