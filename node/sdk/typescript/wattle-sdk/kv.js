// Key-value stores. Values are JSON, except in the methods that end in `Bytes`.

import * as host from "#host/kv";
import { WattleError } from "./error.js";
import { call, narrow, toBytes, toText } from "./internal.js";

/** Maximum number of attempts of one `update`. */
const MAX_SWAPS = 100;

/**
 * Opens a bucket whose values have the type `T`.
 * @template [T=unknown]
 * @returns {Bucket<T>}
 */
export function open(name = "default") {
  return new Bucket(name);
}

/**
 * A namespace of keys.
 * @template T
 */
export class Bucket {
  #bucket;

  /** @param {string} name */
  constructor(name) {
    this.#bucket = call(() => host.open(name));
  }

  /**
   * @param {string} key
   * @returns {T | undefined}
   */
  get(key) {
    const bytes = this.getBytes(key);
    return bytes && JSON.parse(toText(bytes));
  }

  /**
   * @param {string} key
   * @param {T} value
   * @param {{ ttlMs?: number }} [options]
   */
  set(key, value, options) {
    this.setBytes(key, JSON.stringify(value), options);
  }

  /** @param {string} key */
  getBytes(key) {
    return call(() => this.#bucket.get(key));
  }

  /**
   * @param {string} key
   * @param {string | Uint8Array} value
   * @param {{ ttlMs?: number }} [options]
   */
  setBytes(key, value, { ttlMs } = {}) {
    if (ttlMs === undefined) return call(() => this.#bucket.set(key, toBytes(value)));
    if (!(ttlMs > 0)) throw new WattleError("invalid", "the time to live must be positive");
    call(() => host.setExpiring(this.#bucket, key, toBytes(value), BigInt(Math.ceil(ttlMs))));
  }

  /** @param {string} key */
  delete(key) {
    call(() => this.#bucket.delete(key));
  }

  /** @param {string} key */
  exists(key) {
    return call(() => this.#bucket.exists(key));
  }

  /** All keys, sorted. */
  keys() {
    let page = call(() => this.#bucket.listKeys(undefined));
    const keys = new Set(page.keys);
    while (page.cursor !== undefined) {
      page = call(() => this.#bucket.listKeys(page.cursor));
      for (const key of page.keys) keys.add(key);
    }
    return [...keys].sort();
  }

  /**
   * Atomically adds to a counter, which starts at 0, and returns the sum.
   * @param {string} key
   */
  increment(key, delta = 1) {
    // componentize-js traps on a negative 64-bit argument, so a decrement is a compare-and-swap.
    if (BigInt(delta) < 0n) {
      const subtract = (/** @type {unknown} */ count = 0) => {
        if (Number.isSafeInteger(count) && Number.isSafeInteger(Number(count) + delta)) return Number(count) + delta;
        throw new WattleError("other", `"${key}" is not an integer, or the sum is too large for a number`);
      };
      return Number(this.update(key, (count) => /** @type {T} */ (subtract(count))));
    }
    const sum = narrow(call(() => host.increment(this.#bucket, key, BigInt(delta))));
    if (typeof sum === "number") return sum;
    throw new WattleError("invalid", `"${key}" is now ${sum}, which a number can't hold: read it with getBytes`);
  }

  /**
   * Replaces a value with compare-and-swap, and returns the new one. After a concurrent write, `change` runs again.
   * @param {string} key
   * @param {(value: T | undefined) => T} change
   */
  update(key, change) {
    for (let attempt = 0; attempt < MAX_SWAPS; attempt++) {
      const cas = call(() => host.Cas.new(this.#bucket, key));
      const current = call(() => cas.current());
      const value = change(current && JSON.parse(toText(current)));
      if (value instanceof Promise) throw new WattleError("invalid", "the function of an update can't be async");
      try {
        call(() => host.swap(cas, toBytes(JSON.stringify(value))));
        return value;
      } catch (error) {
        if (!(error instanceof WattleError && error.kind === "cas-failed")) throw error;
      }
    }
    throw new WattleError("busy", `"${key}" changed during each of ${MAX_SWAPS} attempts to update it: retry later`);
  }
}
