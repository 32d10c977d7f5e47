import { Message } from "./handlers.js";
/**
 * Sends a live message, and returns the first reply.
 * @param {string} subject
 * @param {string | Uint8Array} body
 * @param {number} timeoutMs
 */
export declare function request(subject: string, body: string | Uint8Array, timeoutMs: number): Message;
/** Whether the sender of the message that is being handled waits for a reply. */
export declare function isRequest(): boolean;
/**
 * Replies to the request that is being handled.
 * @param {string | Uint8Array} body
 */
export declare function reply(body: string | Uint8Array): void;
