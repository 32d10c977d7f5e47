import { isDeepStrictEqual } from "node:util";
import { toBytes, toText } from "../internal.js";
import { failure, state } from "./state.js";

class Bucket {
  constructor(/** @type {string} */ name) {
    this.name = name;
  }

  /** @returns {Map<string, { value: Uint8Array, deadline: number }>} */
  get #entries() {
    const entries = state.buckets.get(this.name) ?? new Map();
    state.buckets.set(this.name, entries);
    for (const [key, { deadline }] of entries) if (deadline <= state.now) entries.delete(key);
    return entries;
  }

  get(/** @type {string} */ key) {
    return this.#entries.get(key)?.value.slice();
  }

  set(/** @type {string} */ key, /** @type {Uint8Array} */ value, deadline = Infinity) {
    this.#entries.set(key, { value: Uint8Array.from(value), deadline });
  }

  /** Writes a value, and keeps the key's expiry. */
  replace(/** @type {string} */ key, /** @type {Uint8Array} */ value) {
    this.set(key, value, this.#entries.get(key)?.deadline);
  }

  delete(/** @type {string} */ key) {
    this.#entries.delete(key);
  }

  exists(/** @type {string} */ key) {
    return this.#entries.has(key);
  }

  /** @returns {{ keys: string[], cursor?: string }} */
  listKeys(/** @type {string | undefined} */ _cursor) {
    return { keys: [...this.#entries.keys()] };
  }
}

export const open = (/** @type {string} */ name) => new Bucket(name);

/** @type {(bucket: Bucket, key: string, value: Uint8Array, ttlMs: bigint) => void} */
export const setExpiring = (bucket, key, value, ttlMs) => bucket.set(key, value, state.now + Number(ttlMs));

export function increment(/** @type {Bucket} */ bucket, /** @type {string} */ key, /** @type {bigint} */ delta) {
  const digits = toText(bucket.get(key) ?? toBytes("0"));
  if (!/^-?\d+$/.test(digits)) throw failure("other", `"${key}" is not a number`);
  const sum = BigInt(digits) + delta;
  bucket.replace(key, toBytes(String(sum)));
  return sum;
}

export const Cas = {
  new(/** @type {Bucket} */ bucket, /** @type {string} */ key) {
    const seen = bucket.get(key);
    return { bucket, key, current: () => seen };
  },
};

export function swap(/** @type {ReturnType<typeof Cas.new>} */ cas, /** @type {Uint8Array} */ value) {
  if (!isDeepStrictEqual(cas.bucket.get(cas.key), cas.current())) throw failure("cas-failed", "the value has changed");
  cas.bucket.replace(cas.key, value);
}
