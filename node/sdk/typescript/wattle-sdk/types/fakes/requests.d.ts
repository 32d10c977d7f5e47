export declare function request(/** @type {string} */ subject: string, /** @type {Uint8Array} */ body: Uint8Array, /** @type {number} */ _timeoutMs: number): Uint8Array<ArrayBufferLike>;
export declare const isRequest: () => boolean;
export declare function reply(/** @type {Uint8Array} */ body: Uint8Array): void;
