/**
 * Opens a container, and creates it if it is missing.
 * @param {string} name
 */
export declare function open(name: string): Container;
/** A collection of objects. */
export declare class Container {
    #private;
    /** @param {string} name */
    constructor(name: string);
    /** @param {string} name */
    get(name: string): Uint8Array<ArrayBuffer> | undefined;
    /**
     * Creates or replaces an object atomically.
     * @param {string} name
     * @param {string | Uint8Array} data
     */
    put(name: string, data: string | Uint8Array): void;
    /** @param {string} name */
    delete(name: string): void;
    /** @param {string} name */
    exists(name: string): boolean;
    /** The names of all objects, sorted. */
    names(): string[];
}
