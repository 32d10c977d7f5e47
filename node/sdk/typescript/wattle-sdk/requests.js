// Request and reply.

import * as host from "#host/requests";
import { Message } from "./handlers.js";
import { call, toBytes } from "./internal.js";

/**
 * Sends a live message, and returns the first reply.
 * @param {string} subject
 * @param {string | Uint8Array} body
 * @param {number} timeoutMs
 */
export function request(subject, body, timeoutMs) {
  return new Message(subject, call(() => host.request(subject, toBytes(body), timeoutMs)));
}

/** Whether the sender of the message that is being handled waits for a reply. */
export function isRequest() {
  return host.isRequest();
}

/**
 * Replies to the request that is being handled.
 * @param {string | Uint8Array} body
 */
export function reply(body) {
  call(() => host.reply(toBytes(body)));
}
