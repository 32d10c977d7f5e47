export declare const get: (/** @type {string} */ name: string) => Uint8Array<ArrayBufferLike> | undefined;
