export type Counters = {
    rowId: string;
    changes: number;
    total: number;
};
/** @typedef {{ rowId: string, changes: number, total: number }} Counters The id is a text, since it has 64 bits. */
/** @type {Counters} */
export declare const INITIAL: Counters;
/** Lets the next statement see the id and `changes`. Returns the number of changes that others have made. */
export declare function lend(/** @type {import("sql.js").Database} */ shared: import("sql.js").Database, /** @type {Counters} */ { rowId, changes, total }: Counters): number;
/** @returns {Counters} */
export declare function read(/** @type {import("sql.js").Database} */ shared: import("sql.js").Database, ofOthers?: number): Counters;
