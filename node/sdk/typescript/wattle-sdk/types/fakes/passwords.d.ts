export declare function hash(/** @type {Uint8Array} */ password: Uint8Array): string;
export declare function verify(/** @type {Uint8Array} */ password: Uint8Array, /** @type {string} */ hash: string): boolean;
