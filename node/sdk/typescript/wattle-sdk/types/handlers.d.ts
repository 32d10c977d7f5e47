export type MessageId = {
    publisher: string;
    sequence: bigint;
};
export type Firing = {
    timer: string;
    planned: Date;
    attempt: number;
};
/** @typedef {{ publisher: string, sequence: bigint }} MessageId */
/** @typedef {{ timer: string, planned: Date, attempt: number }} Firing */
export declare class Message {
    subject: string;
    body: Uint8Array<ArrayBufferLike>;
    id: MessageId | undefined;
    /**
     * @param {string} subject
     * @param {string | Uint8Array} body
     * @param {MessageId} [id] Only a durable message has one.
     */
    constructor(subject: string, body: string | Uint8Array, id?: MessageId);
    text(): string;
    /** @returns {unknown} */
    json(): unknown;
}
/**
 * Export the result as `"wattle:messaging/incoming-handler@0.1.0"`.
 * @param {(message: Message) => unknown} handler
 * @returns {{ handle(message: { subject: string, body: Uint8Array, id?: MessageId }): Promise<void> }}
 */
export declare function onMessage(handler: (message: Message) => unknown): {
    handle(message: {
        subject: string;
        body: Uint8Array;
        id?: MessageId;
    }): Promise<void>;
};
/**
 * Export the result as `"wattle:timers/handler@0.1.0"`.
 * @param {(firing: Firing) => unknown} handler
 * @returns {{ handle(firing: { timer: string, planned: bigint, attempt: number }): Promise<void> }}
 */
export declare function onTimer(handler: (firing: Firing) => unknown): {
    handle(firing: {
        timer: string;
        planned: bigint;
        attempt: number;
    }): Promise<void>;
};
