// An outbox that records the messages to one site, and publishes scheduled ones by the test's clock.

import { accept } from "./messages.js";
import { failure, state } from "./state.js";

/** @import { Message, MessageId } from "../handlers.js" */
/** @typedef {{ tag: "at" | "after", val: bigint }} Time */
/** @typedef {{ site: string, deadline?: Time }} Destination */
/** @typedef {{ tag: "waiting" | "handled" | "parked" | "expired" | "dropped" | "unknown", val?: string }} Outcome */
/** @typedef {{ site: string, message: Message, outcome: Outcome, deadline: number, isTaken?: boolean }} Sent */
/** @typedef {{ key: string, due: number, message: Message, to?: Destination }} Scheduled */
/** @typedef {{ sent: Sent[], scheduled: Scheduled[] }} Tables */

/** Maximum length of a key, in bytes. */
const MAX_KEY = 255;

export function send(/** @type {Destination} */ to, /** @type {string} */ subject, /** @type {Uint8Array} */ body) {
  const message = numbered(accept(subject, body));
  tables().sent.push(waiting(to, message, state.now));
  catchUp();
  return message.id;
}

/** @returns {Outcome} */
export function outcome(/** @type {MessageId} */ id) {
  return tables().sent.find((sent) => hasId(sent, id))?.outcome ?? { tag: "unknown" };
}

/**
 * @param {string} key
 * @param {Time} due
 * @param {string} subject
 * @param {Uint8Array} body
 * @param {Destination} [to]
 */
export function schedule(key, due, subject, body, to) {
  const message = accept(subject, body);
  cancel(key);
  tables().scheduled.push({ key, due: onTestClock(due, state.now), message, to });
  catchUp();
}

export function cancel(/** @type {string} */ key) {
  if (!key || new TextEncoder().encode(key).length > MAX_KEY) throw failure("invalid", `a key has 1 to ${MAX_KEY} bytes`);
  const { scheduled } = tables();
  const index = scheduled.findIndex((one) => one.key === key);
  if (index >= 0) scheduled.splice(index, 1);
  return index >= 0;
}

/** Publishes the committed messages that are due, and expires those whose deadline has passed. */
export function catchUp() {
  const { outbox, now } = state;
  if (state.draft) return;
  const due = outbox.scheduled.filter((one) => one.due <= now).sort((a, b) => a.due - b.due);
  outbox.scheduled = outbox.scheduled.filter((one) => one.due > now);
  for (const one of due) {
    if (one.to) outbox.sent.push(waiting(one.to, numbered(one.message), one.due));
    else state.published.push(numbered(one.message));
  }
  for (const sent of outbox.sent) {
    if (sent.outcome.tag === "waiting" && sent.deadline < now) sent.outcome = { tag: "expired" };
  }
}

export function hasId(/** @type {Sent} */ { message }, /** @type {MessageId} */ id) {
  return message.id?.publisher === id.publisher && message.id.sequence === id.sequence;
}

function tables() {
  if (!state.hasOutbox) throw failure("no-outbox", "the provider has no outbox: call testing.useOutbox");
  return state.draft ?? state.outbox;
}

function numbered(/** @type {Message} */ message) {
  return Object.assign(message, { id: { publisher: "test", sequence: ++state.sequence } });
}

/** @returns {Sent} */
function waiting(/** @type {Destination} */ { site, deadline }, /** @type {Message} */ message, /** @type {number} */ start) {
  return { site, message, outcome: { tag: "waiting" }, deadline: deadline ? onTestClock(deadline, start) : Infinity };
}

/** The time on the test's clock, which shows the real time until it is advanced. A delay counts from `start`. */
function onTestClock(/** @type {Time} */ { tag, val }, /** @type {number} */ start) {
  return tag === "at" ? Number(val) - Date.now() : start + Number(val);
}
