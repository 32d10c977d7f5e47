export type Payload = string | {
    tag: string;
    val?: Payload;
};
/** @typedef {string | { tag: string, val?: Payload }} Payload */
/**
 * Calls the bindings, and converts the error that they throw.
 * @template T
 * @param {() => T} work
 */
export declare function call<T>(work: () => T): T;
/**
 * Copies bytes from the bindings into this realm, and leaves other values as they are.
 * @template T
 * @param {T} value
 */
export declare function adopt<T>(value: T): T;
/**
 * Runs a handler whose interface has a string as its error. Throwing anything else terminates the component.
 * @param {() => unknown} work
 */
export declare function run(work: () => unknown): Promise<void>;
/**
 * Logs a handler's exception with its stack trace, and returns its text. A rejected message is not a bug, and needs no trace.
 * @param {unknown} error
 */
export declare function report(error: unknown): string;
/**
 * Frees a handle without waiting for the garbage collector.
 * @param {unknown} resource
 */
export declare function dispose(resource: unknown): void;
/**
 * @param {string | Uint8Array} data
 * @returns {Uint8Array}
 */
export declare function toBytes(data: string | Uint8Array): Uint8Array;
/** @param {Uint8Array} bytes */
export declare function toText(bytes: Uint8Array): string;
/**
 * An integer as a number if that is exact.
 * @param {bigint} integer
 */
export declare function narrow(integer: bigint): number | bigint;
