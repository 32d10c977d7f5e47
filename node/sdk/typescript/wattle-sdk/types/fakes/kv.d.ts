declare class Bucket {
    #private;
    name: string;
    constructor(/** @type {string} */ name: string);
    get(/** @type {string} */ key: string): Uint8Array<ArrayBuffer> | undefined;
    set(/** @type {string} */ key: string, /** @type {Uint8Array} */ value: Uint8Array, deadline?: number): void;
    /** Writes a value, and keeps the key's expiry. */
    replace(/** @type {string} */ key: string, /** @type {Uint8Array} */ value: Uint8Array): void;
    delete(/** @type {string} */ key: string): void;
    exists(/** @type {string} */ key: string): boolean;
    /** @returns {{ keys: string[], cursor?: string }} */
    listKeys(/** @type {string | undefined} */ _cursor: string | undefined): {
        keys: string[];
        cursor?: string;
    };
}
export declare const open: (/** @type {string} */ name: string) => Bucket;
/** @type {(bucket: Bucket, key: string, value: Uint8Array, ttlMs: bigint) => void} */
export declare const setExpiring: (bucket: Bucket, key: string, value: Uint8Array, ttlMs: bigint) => void;
export declare function increment(/** @type {Bucket} */ bucket: Bucket, /** @type {string} */ key: string, /** @type {bigint} */ delta: bigint): bigint;
export declare const Cas: {
    "new"(bucket: Bucket, key: string): {
        bucket: Bucket;
        key: string;
        current: () => Uint8Array<ArrayBuffer> | undefined;
    };
};
export declare function swap(/** @type {ReturnType<typeof Cas.new>} */ cas: ReturnType<typeof Cas.new>, /** @type {Uint8Array} */ value: Uint8Array): void;
export {};
