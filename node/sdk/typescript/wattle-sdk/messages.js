// Publishes messages. `handlers.js` receives them.

import * as host from "#host/messages";
import { call, toBytes } from "./internal.js";

/**
 * Sends a message to the subscribers that are reachable now, at most once.
 * @param {string} subject
 * @param {string | Uint8Array} body
 */
export function publish(subject, body) {
  call(() => host.publish(subject, toBytes(body)));
}

/**
 * Stores a message until every group has handled it, and returns its id.
 * @param {string} subject
 * @param {string | Uint8Array} body
 */
export function publishDurable(subject, body) {
  return call(() => host.publishDurable(subject, toBytes(body)));
}
