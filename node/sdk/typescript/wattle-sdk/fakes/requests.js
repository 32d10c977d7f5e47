import { accept } from "./messages.js";
import { failure, state } from "./state.js";

/** @type {{ reply?: Uint8Array }[]} The requests that are being handled, innermost last. */
const pending = [];

export function request(/** @type {string} */ subject, /** @type {Uint8Array} */ body, /** @type {number} */ _timeoutMs) {
  const message = accept(subject, body);
  const responder = state.responders.get(subject);
  if (!responder) throw failure("no-responders", `no reply on "${subject}": add a handler with testing.respond`);
  let why = "the handler returned without one";
  pending.push({});
  try {
    responder(message);
  } catch (error) {
    why = String(error);
  }
  const reply = pending.pop()?.reply;
  if (!reply) throw failure("no-reply", `no reply on "${subject}": ${why}`);
  return reply;
}

export const isRequest = () => pending.length > 0;

export function reply(/** @type {Uint8Array} */ body) {
  const current = pending.at(-1);
  if (!current) throw failure("no-request", "the message is not a request");
  if (current.reply) throw failure("already-replied", "the request has its reply");
  current.reply = body;
}
