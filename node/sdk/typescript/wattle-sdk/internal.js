// Conversions to and from the generated bindings. They run in another realm, so `instanceof` fails on their values.

import { WattleError } from "./error.js";

/** @typedef {string | { tag: string, val?: Payload }} Payload */

/**
 * Calls the bindings, and converts the error that they throw.
 * @template T
 * @param {() => T} work
 */
export function call(work) {
  try {
    return adopt(work());
  } catch (error) {
    throw typeof error === "object" && error && "payload" in error ? convert(/** @type {Payload} */ (error.payload)) : error;
  }
}

/**
 * Copies bytes from the bindings into this realm, and leaves other values as they are.
 * @template T
 * @param {T} value
 */
export function adopt(value) {
  return ArrayBuffer.isView(value) ? /** @type {T} */ (new Uint8Array(/** @type {T & Uint8Array} */ (value))) : value;
}

/**
 * @param {Payload} payload
 * @returns {WattleError}
 */
function convert(payload) {
  // An enum's case is a string too.
  if (typeof payload === "string") return new WattleError(/^[a-z-]+$/.test(payload) ? payload : "other", payload);
  if (payload.tag === "store-error" && payload.val) return convert(payload.val);
  if (payload.tag === "cas-failed") dispose(payload.val);
  if (payload.tag === "closed") return new WattleError("closed", "the connection or stream is closed");
  return new WattleError(payload.tag, typeof payload.val === "string" ? payload.val : `${payload.tag}: check the component's links`);
}

/**
 * Runs a handler whose interface has a string as its error. Throwing anything else terminates the component.
 * @param {() => unknown} work
 */
export async function run(work) {
  try {
    await work();
  } catch (error) {
    throw report(error);
  }
}

/**
 * Logs a handler's exception with its stack trace, and returns its text. A rejected message is not a bug, and needs no trace.
 * @param {unknown} error
 */
export function report(error) {
  if (error instanceof Error && !(error instanceof WattleError && error.kind === "rejected")) console.error(error);
  return String(error);
}

/**
 * Frees a handle without waiting for the garbage collector.
 * @param {unknown} resource
 */
export function dispose(resource) {
  Object(resource)[Symbol.dispose ?? Symbol.for("dispose")]?.();
}

/**
 * @param {string | Uint8Array} data
 * @returns {Uint8Array}
 */
export function toBytes(data) {
  if (typeof data === "string") return new TextEncoder().encode(data);
  if (data instanceof Uint8Array) return data;
  throw new WattleError("invalid", `expected a string or a Uint8Array, but got ${typeof data}`);
}

/** @param {Uint8Array} bytes */
export function toText(bytes) {
  return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
}

/**
 * An integer as a number if that is exact.
 * @param {bigint} integer
 */
export function narrow(integer) {
  return Number.isSafeInteger(Number(integer)) ? Number(integer) : integer;
}
