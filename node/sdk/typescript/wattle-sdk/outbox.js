// Messages to one site, and scheduled messages. Their provider needs an `outbox`, and they commit with the transaction that is open on it.

import * as host from "#host/outbox";
import { WattleError } from "./error.js";
import { call, toBytes } from "./internal.js";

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
export function send(to, subject, body) {
  return call(() => host.send(lowerDestination(to), subject, toBytes(body)));
}

/**
 * The state of a message that `send` has stored, as far as its site has reported it. A parked one has a reason.
 * @param {MessageId} id
 * @returns {Outcome}
 */
export function outcome(id) {
  const { tag, val } = call(() => host.outcome(id));
  return tag === "parked" ? { state: tag, reason: val } : { state: tag };
}

/**
 * Stores a message that is published when it is due, and replaces a waiting one with the same key.
 * @param {string} key
 * @param {Time} due
 * @param {string} subject
 * @param {string | Uint8Array} body
 * @param {Destination} [to] The only site that gets it.
 */
export function schedule(key, due, subject, body, to) {
  call(() => host.schedule(key, lowerTime(due), subject, toBytes(body), to === undefined ? undefined : lowerDestination(to)));
}

/**
 * Deletes the scheduled message with this key. Returns false if there is none, or if it is already published.
 * @param {string} key
 */
export function cancel(key) {
  return call(() => host.cancel(key));
}

function lowerDestination(/** @type {Destination} */ to) {
  const { site, deadline } = typeof to === "string" ? { site: to, deadline: undefined } : to;
  return { site, deadline: deadline === undefined ? undefined : lowerTime(deadline) };
}

/** @returns {{ tag: "at" | "after", val: bigint }} */
function lowerTime(/** @type {Time} */ time) {
  const ms = Math.ceil(Number(time));
  if (!Number.isSafeInteger(ms)) throw new WattleError("invalid", `expected a Date or a number of milliseconds, but got ${time}`);
  return { tag: time instanceof Date ? "at" : "after", val: BigInt(Math.max(ms, 0)) };
}
