import { Database } from "./database.js";
import type { Variant } from "../rows.js";
export declare class Connection {
    #private;
    static open(/** @type {string} */ name: string): Connection;
    constructor(/** @type {string} */ name: string);
    execute(/** @type {string} */ statement: string, /** @type {Variant[]} */ params: Variant[]): bigint;
    query(/** @type {string} */ statement: string, /** @type {Variant[]} */ params: Variant[]): {
        columns: string[];
        rows: Variant[][];
        changed: bigint;
    };
    /** Runs any number of statements without parameters. */
    script(/** @type {string} */ statements: string): void;
    begin(): Transaction;
}
/** A transaction of the function `begin`, which the first error rolls back. */
export declare class Transaction {
    #private;
    static rollBack(/** @type {Transaction} */ transaction: Transaction): void;
    static commit(/** @type {Transaction} */ transaction: Transaction): void;
    constructor(/** @type {Database} */ database: Database, /** @type {Connection} */ connection: Connection);
    execute(/** @type {string} */ statement: string, /** @type {Variant[]} */ params: Variant[]): bigint;
    query(/** @type {string} */ statement: string, /** @type {Variant[]} */ params: Variant[]): {
        columns: string[];
        rows: Variant[][];
        changed: bigint;
    };
}
