import type { Value, Variant } from "../rows.js";
export type WithBigInts = {
    bind(values: Value[]): void;
    get(params: null, options: {
        useBigInt: true;
    }): Value[];
};
export type Savepoint = {
    name: string;
    published: number;
    draft?: import("./outbox.js").Tables;
};
export declare class Database {
    #private;
    /** @type {object | undefined} The connection or transaction that has begun the open transaction. */ owner: object | undefined;
    /** @returns {Database} */
    static named(/** @type {string} */ name: string): Database;
    constructor();
    close(): void;
    /** @returns {{ columns: string[], rows: Variant[][], changed: bigint }} */
    run(/** @type {string} */ statement: string, /** @type {Variant[]} */ params?: Variant[], /** @type {object} */ connection?: object): {
        columns: string[];
        rows: Variant[][];
        changed: bigint;
    };
    /** Runs a statement beside the open transaction. As on a node, a read sees what is committed, and a write fails. */
    readCommitted(/** @type {string} */ statement: string, /** @type {Variant[]} */ params: Variant[], /** @type {object} */ connection: object): {
        columns: string[];
        rows: Variant[][];
        changed: bigint;
    };
    /** Runs any number of statements without parameters. */
    script(/** @type {string} */ statements: string): void;
    begin(/** @type {object} */ owner: object): void;
    /** Ends the transaction, even if the commit fails. */
    commit(): void;
    /** Rolls back the open transaction, if there is one. */
    abandon(): void;
    /** Whether SQLite has rolled back by itself, as after `INSERT OR ROLLBACK`. */
    hasRolledBack(): boolean;
    /** Runs a statement on the savepoint `name`, and returns the number of savepoints that remain. */
    savepoint(/** @type {"savepoint" | "release" | "rollback-to"} */ kind: "savepoint" | "release" | "rollback-to", /** @type {string} */ name: string, /** @type {string} */ statement: string): number;
}
export declare function busy(): Error & {
    payload: {
        tag: string;
        val: string;
    };
};
