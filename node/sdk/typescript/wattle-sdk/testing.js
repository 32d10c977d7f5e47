// Sets up and inspects the fakes, which replace the node under Node.js. Call `reset` before each test.

import { join } from "node:path";
import { scripts } from "./fakes/migrations.js";
import { catchUp, hasId } from "./fakes/outbox.js";
import { state } from "./fakes/state.js";
import { Connection } from "./fakes/sql.js";
import { toBytes } from "./internal.js";

export { reset } from "./fakes/state.js";

/**
 * @param {string} name
 * @param {string} value
 */
export function setConfig(name, value) {
  state.config.set(name, value);
}

/**
 * @param {string} name
 * @param {string | Uint8Array} value
 */
export function setSecret(name, value) {
  state.secrets.set(name, toBytes(value));
}

/**
 * Advances the clock by which keys and messages expire, and scheduled messages become due. It stands still otherwise.
 * @param {number} ms
 */
export function advance(ms) {
  state.now += ms;
  catchUp();
}

/** Makes durable messages commit and roll back with the open transaction, as `outbox` in the manifest does. `#wattle/outbox` needs it. */
export function useOutbox() {
  state.hasOutbox = true;
}

/** Sets the app from which the messages of `deliver` come. */
export function setOriginApp(/** @type {string} */ app) {
  state.originApp = app;
}

/** Takes the messages that were published since the last call. */
export function published() {
  return state.published.splice(0);
}

/** Takes the messages that were sent to one site since the last call, each with that site. */
export function sent() {
  const taken = state.outbox.sent.filter((one) => !one.isTaken);
  for (const one of taken) one.isTaken = true;
  return taken.map(({ site, message }) => ({ site, message }));
}

/**
 * Passes a message from the site `origin` to a handler. The outcome is `handled`, `parked` after a rejection, or `waiting` after any
 * other exception. If the message is one of `sent`, its sender sees that outcome too. If it has expired, the handler is not called.
 * @param {(message: import("./handlers.js").Message) => unknown} handler
 * @param {import("./handlers.js").Message} message
 * @param {string} origin
 * @returns {Promise<import("./outbox.js").Outcome>}
 */
export async function deliver(handler, message, origin) {
  const found = state.outbox.sent.find((one) => message.id && hasId(one, message.id));
  if (found?.outcome.tag === "expired") return { state: "expired" };
  /** @type {{ origin: string, rejection?: string }} */
  const handling = (state.handling = { origin });
  const isHandled = await (async () => handler(message))().then(() => true, () => false);
  state.handling = undefined;
  for (const database of state.databases.values()) database.abandon();
  const reason = handling.rejection;
  const tag = reason !== undefined ? "parked" : isHandled ? "handled" : "waiting";
  if (found) found.outcome = { tag, val: reason };
  return reason === undefined ? { state: tag } : { state: tag, reason };
}

/**
 * Passes the requests on `subject` to a message handler, which must reply before its first `await`.
 * @param {string} subject
 * @param {(message: import("./handlers.js").Message) => unknown} handler
 */
export function respond(subject, handler) {
  state.responders.set(subject, handler);
}

/**
 * Takes the messages that were sent to a WebSocket since the last call.
 * @param {{ id: string }} connection
 */
export function received(connection) {
  return state.clients.get(connection.id)?.received.splice(0) ?? [];
}

/**
 * Applies the migrations in a folder, and those in a subfolder to the database of its name.
 * @param {string} folder Relative to the `package.json` of `npm test`, or else to the working directory.
 */
export function migrate(folder, database = "default") {
  const path = folder.startsWith("/") ? folder : join(process.env.npm_package_json ?? "package.json", "..", folder);
  for (const [name, script] of scripts(path, database)) {
    Connection.open(name).script(`${script}\n; PRAGMA foreign_keys = ON`);
  }
}
