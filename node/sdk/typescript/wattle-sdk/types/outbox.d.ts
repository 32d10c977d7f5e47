import type { MessageId } from "./handlers.js";
export type Time = Date | number;
export type Destination = string | {
    site: string;
    deadline?: Time;
};
export type Outcome = {
    state: "waiting" | "handled" | "parked" | "expired" | "dropped" | "unknown";
    reason?: string;
};
/** @import { MessageId } from "./handlers.js" */
/** @typedef {Date | number} Time A date, or a delay in milliseconds. The deadline of a scheduled message counts from its due time. */
/** @typedef {string | { site: string, deadline?: Time }} Destination A site's name or id, or `LABEL=VALUE`. */
/** @typedef {{ state: "waiting" | "handled" | "parked" | "expired" | "dropped" | "unknown", reason?: string }} Outcome */
/**
 * Stores a message for the subscribers at one site, and returns its id.
 * @param {Destination} to
 * @param {string} subject
 * @param {string | Uint8Array} body
 * @returns {MessageId}
 */
export declare function send(to: Destination, subject: string, body: string | Uint8Array): MessageId;
/**
 * The state of a message that `send` has stored, as far as its site has reported it. A parked one has a reason.
 * @param {MessageId} id
 * @returns {Outcome}
 */
export declare function outcome(id: MessageId): Outcome;
/**
 * Stores a message that is published when it is due, and replaces a waiting one with the same key.
 * @param {string} key
 * @param {Time} due
 * @param {string} subject
 * @param {string | Uint8Array} body
 * @param {Destination} [to] The only site that gets it.
 */
export declare function schedule(key: string, due: Time, subject: string, body: string | Uint8Array, to?: Destination): void;
/**
 * Deletes the scheduled message with this key. Returns false if there is none, or if it is already published.
 * @param {string} key
 */
export declare function cancel(key: string): boolean;
