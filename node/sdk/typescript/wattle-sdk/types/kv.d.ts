/**
 * Opens a bucket whose values have the type `T`.
 * @template [T=unknown]
 * @returns {Bucket<T>}
 */
export declare function open<T = unknown>(name?: string): Bucket<T>;
/**
 * A namespace of keys.
 * @template T
 */
export declare class Bucket<T> {
    #private;
    /** @param {string} name */
    constructor(name: string);
    /**
     * @param {string} key
     * @returns {T | undefined}
     */
    get(key: string): T | undefined;
    /**
     * @param {string} key
     * @param {T} value
     * @param {{ ttlMs?: number }} [options]
     */
    set(key: string, value: T, options?: {
        ttlMs?: number;
    }): void;
    /** @param {string} key */
    getBytes(key: string): Uint8Array<ArrayBuffer> | undefined;
    /**
     * @param {string} key
     * @param {string | Uint8Array} value
     * @param {{ ttlMs?: number }} [options]
     */
    setBytes(key: string, value: string | Uint8Array, { ttlMs }?: {
        ttlMs?: number;
    }): void;
    /** @param {string} key */
    delete(key: string): void;
    /** @param {string} key */
    exists(key: string): boolean;
    /** All keys, sorted. */
    keys(): string[];
    /**
     * Atomically adds to a counter, which starts at 0, and returns the sum.
     * @param {string} key
     */
    increment(key: string, delta?: number): number;
    /**
     * Replaces a value with compare-and-swap, and returns the new one. After a concurrent write, `change` runs again.
     * @param {string} key
     * @param {(value: T | undefined) => T} change
     */
    update(key: string, change: (value: T | undefined) => T): T;
}
