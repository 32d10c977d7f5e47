export { reset } from "./fakes/state.js";
/**
 * @param {string} name
 * @param {string} value
 */
export declare function setConfig(name: string, value: string): void;
/**
 * @param {string} name
 * @param {string | Uint8Array} value
 */
export declare function setSecret(name: string, value: string | Uint8Array): void;
/**
 * Advances the clock by which keys and messages expire, and scheduled messages become due. It stands still otherwise.
 * @param {number} ms
 */
export declare function advance(ms: number): void;
/** Makes durable messages commit and roll back with the open transaction, as `outbox` in the manifest does. `#wattle/outbox` needs it. */
export declare function useOutbox(): void;
/** Sets the app from which the messages of `deliver` come. */
export declare function setOriginApp(/** @type {string} */ app: string): void;
/** Takes the messages that were published since the last call. */
export declare function published(): import("./handlers.js").Message[];
/** Takes the messages that were sent to one site since the last call, each with that site. */
export declare function sent(): {
    site: string;
    message: import("./handlers.js").Message;
}[];
/**
 * Passes a message from the site `origin` to a handler. The outcome is `handled`, `parked` after a rejection, or `waiting` after any
 * other exception. If the message is one of `sent`, its sender sees that outcome too. If it has expired, the handler is not called.
 * @param {(message: import("./handlers.js").Message) => unknown} handler
 * @param {import("./handlers.js").Message} message
 * @param {string} origin
 * @returns {Promise<import("./outbox.js").Outcome>}
 */
export declare function deliver(handler: (message: import("./handlers.js").Message) => unknown, message: import("./handlers.js").Message, origin: string): Promise<import("./outbox.js").Outcome>;
/**
 * Passes the requests on `subject` to a message handler, which must reply before its first `await`.
 * @param {string} subject
 * @param {(message: import("./handlers.js").Message) => unknown} handler
 */
export declare function respond(subject: string, handler: (message: import("./handlers.js").Message) => unknown): void;
/**
 * Takes the messages that were sent to a WebSocket since the last call.
 * @param {{ id: string }} connection
 */
export declare function received(connection: {
    id: string;
}): import("./websockets.js").Data[];
/**
 * Applies the migrations in a folder, and those in a subfolder to the database of its name.
 * @param {string} folder Relative to the `package.json` of `npm test`, or else to the working directory.
 */
export declare function migrate(folder: string, database?: string): void;
