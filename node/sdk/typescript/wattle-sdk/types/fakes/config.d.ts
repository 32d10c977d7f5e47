export declare const get: (/** @type {string} */ name: string) => string | undefined;
