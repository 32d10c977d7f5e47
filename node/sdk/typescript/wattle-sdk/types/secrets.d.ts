/**
 * The bytes of an optional secret.
 * @param {string} name
 */
export declare function get(name: string): Uint8Array<ArrayBufferLike> | undefined;
/**
 * The text of a secret that must exist.
 * @param {string} name
 */
export declare function require(name: string): string;
