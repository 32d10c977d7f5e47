// SQL values and typed rows.

import { WattleError } from "./error.js";
import { adopt, narrow } from "./internal.js";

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
export function lower(val) {
  if (val === null) return { tag: "null" };
  if (val instanceof Uint8Array) return { tag: "blob", val };
  if (typeof val === "string") return { tag: "text", val };
  if (typeof val === "boolean") return { tag: "boolean", val };
  if (typeof val === "number") return Number.isSafeInteger(val) ? lower(BigInt(val)) : { tag: "real", val };
  if (typeof val === "bigint" && BigInt.asIntN(64, val) === val) return { tag: "integer", val };
  throw new WattleError("invalid", `this ${typeof val} can't be an SQL parameter: pass a string or null`);
}

/**
 * @param {Variant} variant
 * @returns {Value}
 */
export function lift({ val = null }) {
  return typeof val === "bigint" ? narrow(val) : adopt(val);
}

/**
 * The position of a column whose name must be unique.
 * @param {string[]} columns
 * @param {string} column
 */
export function positionOf(columns, column) {
  const index = columns.indexOf(column);
  if (index >= 0 && index === columns.lastIndexOf(column)) return index;
  throw new WattleError("invalid", `expected one column "${column}" among (${columns.join(", ")}): name it with AS`);
}

/**
 * @param {string[]} columns
 * @param {Variant[]} row
 * @param {Shape} [shape]
 * @returns {Record<string, Value>}
 */
export function decodeRow(columns, row, shape) {
  const entries = (shape ? Object.keys(shape) : columns).map((column) => {
    const index = positionOf(columns, column);
    const value = convert(lift(row[index]), shape?.[column]);
    if (value === undefined) throw new WattleError("invalid", `the ${row[index].tag} in column "${column}" is not a ${shape?.[column]}`);
    return [column, value];
  });
  return Object.fromEntries(entries);
}

/**
 * Returns `undefined` if the type can't hold the value. PostgreSQL returns sums as text, and SQLite booleans as numbers.
 * @param {Value} value
 * @param {string} [type]
 * @returns {Value | undefined}
 */
function convert(value, type) {
  if (type === undefined) return value;
  if (type.endsWith("?")) return value === null ? null : convert(value, type.slice(0, -1));
  if (value instanceof Uint8Array) return type === "bytes" ? value : undefined;
  if (typeof value === type) return value;
  if (type === "boolean" && (value === 0 || value === 1)) return value === 1;
  if (type === "bigint" && /^-?\d+$/.test(String(value))) return BigInt(String(value));
  const isNumber = /^-?\d+(\.\d+)?$/.test(String(value)) && Number.isSafeInteger(Math.trunc(Number(value)));
  return type === "number" && isNumber ? Number(value) : undefined;
}
