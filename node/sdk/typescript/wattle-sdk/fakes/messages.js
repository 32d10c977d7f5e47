import { Message } from "../handlers.js";
import { failure, state } from "./state.js";

export function publish(/** @type {string} */ subject, /** @type {Uint8Array} */ body) {
  state.published.push(accept(subject, body));
}

export function publishDurable(/** @type {string} */ subject, /** @type {Uint8Array} */ body) {
  const id = { publisher: "test", sequence: ++state.sequence };
  (state.uncommitted ?? state.published).push(Object.assign(accept(subject, body), { id }));
  return id;
}

export function accept(/** @type {string} */ subject, /** @type {Uint8Array} */ body) {
  if (/^[\w-]+(\.[\w-]+)*$/.test(subject)) return new Message(subject, Uint8Array.from(body));
  throw failure("bad-subject", `"${subject}" is not a subject: use letters, digits, - and _, separated by dots`);
}
