export declare const origin: () => string | undefined;
export declare const originApp: () => string | undefined;
export declare function reject(/** @type {string} */ reason: string): void;
