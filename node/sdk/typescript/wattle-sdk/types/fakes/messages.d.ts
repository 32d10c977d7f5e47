import { Message } from "../handlers.js";
export declare function publish(/** @type {string} */ subject: string, /** @type {Uint8Array} */ body: Uint8Array): void;
export declare function publishDurable(/** @type {string} */ subject: string, /** @type {Uint8Array} */ body: Uint8Array): {
    publisher: string;
    sequence: bigint;
};
export declare function accept(/** @type {string} */ subject: string, /** @type {Uint8Array} */ body: Uint8Array): Message;
