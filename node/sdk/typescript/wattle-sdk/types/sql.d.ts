import type { Row, Shape, Value } from "./rows.js";
/** @import { Row, Shape, Value } from "./rows.js" */
/** Opens a database. */
export declare function open(name?: string): Database;
/** A database or a transaction, which runs statements. */
export declare class Executor {
    #private;
    /** @param {import("./rows.js").Session} session */
    constructor(session: import("./rows.js").Session);
    /**
     * Runs a statement, and returns the number of rows that it has inserted, changed or deleted.
     * @param {string} statement
     * @param {Value[]} params
     */
    execute(statement: string, params?: Value[]): number;
    /**
     * Returns all rows. A shape such as `{ id: "number", note: "string?" }` types them, and is checked for each row.
     * @template {Shape} [const S=Shape]
     * @param {string} statement
     * @param {Value[]} params
     * @param {S} [shape]
     * @returns {Row<S>[]}
     */
    query<const S extends Shape = Shape>(statement: string, params?: Value[], shape?: S): Row<S>[];
    /**
     * Returns the names of the columns, which may repeat, and each row as an array.
     * @param {string} statement
     * @param {Value[]} params
     * @returns {{ columns: string[], rows: Value[][] }}
     */
    queryArrays(statement: string, params?: Value[]): {
        columns: string[];
        rows: Value[][];
    };
    /**
     * Returns the only row. Any other number of rows is an error.
     * @template {Shape} [const S=Shape]
     * @param {string} statement
     * @param {Value[]} params
     * @param {S} [shape]
     * @returns {Row<S>}
     */
    queryOne<const S extends Shape = Shape>(statement: string, params?: Value[], shape?: S): Row<S>;
}
/** A connection, on which each statement is its own transaction, except after the statement `BEGIN`. */
export declare class Database extends Executor {
    #private;
    /** @param {string} name */
    constructor(name: string);
    /**
     * Runs `work` in a transaction, which commits if it returns or resolves, and no statement has failed.
     * @template T
     * @param {(transaction: Executor) => T} work
     * @returns {T}
     */
    transaction<T>(work: (transaction: Executor) => T): T;
}
