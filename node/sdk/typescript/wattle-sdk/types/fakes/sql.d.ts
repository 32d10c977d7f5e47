import type { Database } from "sql.js";
import type { Value, Variant } from "../rows.js";
export type WithBigInts = {
    bind(values: Value[]): void;
    get(params: null, options: {
        useBigInt: true;
    }): Value[];
};
declare class Session {
    #private;
    database: {
        close(): void;
        create_function(name: string, func: (...args: any[]) => any): /*elided*/ any;
        each(sql: string, params: import("sql.js").BindParams, callback: import("sql.js").ParamsCallback, done: () => void): /*elided*/ any;
        each(sql: string, callback: import("sql.js").ParamsCallback, done: () => void): /*elided*/ any;
        exec(sql: string, params?: import("sql.js").BindParams): import("sql.js").QueryExecResult[];
        export(): Uint8Array;
        getRowsModified(): number;
        handleError(): null | never;
        iterateStatements(sql: string): {
            getRemainingSQL(): string;
            next(): import("sql.js").StatementIteratorResult;
            [Symbol.iterator](): Iterator<{
                bind(values?: import("sql.js").BindParams): boolean;
                free(): boolean;
                freemem(): void;
                get(params?: import("sql.js").BindParams): import("sql.js").SqlValue[];
                getAsObject(params?: import("sql.js").BindParams): import("sql.js").ParamsObject;
                getColumnNames(): string[];
                getNormalizedSQL(): string;
                getSQL(): string;
                reset(): void;
                run(values?: import("sql.js").BindParams): void;
                step(): boolean;
            }>;
        };
        prepare(sql: string, params?: import("sql.js").BindParams): {
            bind(values?: import("sql.js").BindParams): boolean;
            free(): boolean;
            freemem(): void;
            get(params?: import("sql.js").BindParams): import("sql.js").SqlValue[];
            getAsObject(params?: import("sql.js").BindParams): import("sql.js").ParamsObject;
            getColumnNames(): string[];
            getNormalizedSQL(): string;
            getSQL(): string;
            reset(): void;
            run(values?: import("sql.js").BindParams): void;
            step(): boolean;
        };
        run(sql: string, params?: import("sql.js").BindParams): /*elided*/ any;
        updateHook(callback: import("sql.js").UpdateHookCallback | null): /*elided*/ any;
    };
    constructor(/** @type {Database} */ database: Database);
    execute(/** @type {string} */ statement: string, /** @type {Variant[]} */ params: Variant[]): bigint;
    query(/** @type {string} */ statement: string, /** @type {Variant[]} */ params: Variant[]): {
        columns: string[];
        rows: Variant[][];
    };
    /** Runs any number of statements without parameters. */
    script(/** @type {string} */ statements: string): void;
    /** Rolls back, if this is the open transaction. */
    abort(): void;
}
export declare class Connection extends Session {
    static open(/** @type {string} */ name: string): Connection;
    begin(): Transaction;
}
export declare class Transaction extends Session {
    static rollBack(/** @type {Transaction} */ transaction: Transaction): void;
    static commit(/** @type {Transaction} */ transaction: Transaction): void;
}
export {};
