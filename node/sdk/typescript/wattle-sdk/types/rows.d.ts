export type Types = {
    string: string;
    number: number;
    bigint: bigint;
    boolean: boolean;
    bytes: Uint8Array;
};
export type Value = Types[keyof Types] | null;
export type ColumnTypes = Types & {
    [Name in keyof Types as `${Name}?`]: Types[Name] | null;
};
export type Shape = Record<string, keyof ColumnTypes>;
export type Row<S extends Shape> = {
    -readonly [Column in keyof S]: ColumnTypes[S[Column]];
};
export type Variant = {
    tag: string;
    val?: Value;
};
export type Session = {
    execute: (statement: string, params: Variant[]) => bigint;
    query: (statement: string, params: Variant[]) => {
        columns: string[];
        rows: Variant[][];
    };
};
/** @typedef {{ string: string, number: number, bigint: bigint, boolean: boolean, bytes: Uint8Array }} Types */
/** @typedef {Types[keyof Types] | null} Value */
/** @typedef {Types & { [Name in keyof Types as `${Name}?`]: Types[Name] | null }} ColumnTypes */
/** @typedef {Record<string, keyof ColumnTypes>} Shape */
/**
 * @template {Shape} S
 * @typedef {{ -readonly [Column in keyof S]: ColumnTypes[S[Column]] }} Row
 */
/** @typedef {{ tag: string, val?: Value }} Variant */
/**
 * @typedef {object} Session
 * @property {(statement: string, params: Variant[]) => bigint} execute
 * @property {(statement: string, params: Variant[]) => { columns: string[], rows: Variant[][] }} query
 */
/**
 * @param {Value} val
 * @returns {Variant}
 */
export declare function lower(val: Value): Variant;
/**
 * @param {Variant} variant
 * @returns {Value}
 */
export declare function lift({ val }: Variant): Value;
/**
 * The position of a column whose name must be unique.
 * @param {string[]} columns
 * @param {string} column
 */
export declare function positionOf(columns: string[], column: string): number;
/**
 * @param {string[]} columns
 * @param {Variant[]} row
 * @param {Shape} [shape]
 * @returns {Record<string, Value>}
 */
export declare function decodeRow(columns: string[], row: Variant[], shape?: Shape): Record<string, Value>;
