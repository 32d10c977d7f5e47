import type { Message, MessageId } from "../handlers.js";
export type Time = {
    tag: "at" | "after";
    val: bigint;
};
export type Destination = {
    site: string;
    deadline?: Time;
};
export type Outcome = {
    tag: "waiting" | "handled" | "parked" | "expired" | "dropped" | "unknown";
    val?: string;
};
export type Sent = {
    site: string;
    message: Message;
    outcome: Outcome;
    deadline: number;
    isTaken?: boolean;
};
export type Scheduled = {
    key: string;
    due: number;
    message: Message;
    to?: Destination;
};
export type Tables = {
    sent: Sent[];
    scheduled: Scheduled[];
};
export declare function send(/** @type {Destination} */ to: Destination, /** @type {string} */ subject: string, /** @type {Uint8Array} */ body: Uint8Array): MessageId & {
    publisher: string;
    sequence: bigint;
};
/** @returns {Outcome} */
export declare function outcome(/** @type {MessageId} */ id: MessageId): Outcome;
/**
 * @param {string} key
 * @param {Time} due
 * @param {string} subject
 * @param {Uint8Array} body
 * @param {Destination} [to]
 */
export declare function schedule(key: string, due: Time, subject: string, body: Uint8Array, to?: Destination): void;
export declare function cancel(/** @type {string} */ key: string): boolean;
/** Publishes the committed messages that are due, and expires those whose deadline has passed. */
export declare function catchUp(): void;
export declare function hasId(/** @type {Sent} */ { message }: Sent, /** @type {MessageId} */ id: MessageId): boolean;
