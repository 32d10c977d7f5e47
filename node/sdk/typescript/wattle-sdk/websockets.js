// WebSockets. The gateway holds each connection, and calls a handler for its events.

import * as host from "#host/websockets";
import { WattleError } from "./error.js";
import { adopt, call, report, run, toBytes } from "./internal.js";

/** @typedef {string | Uint8Array} Data A text message or a binary one. */
/** @typedef {{ tag: "text", val: string } | { tag: "binary", val: Uint8Array }} Frame */
/** @typedef {{ url: URL, headers: Headers, protocols: string[] }} OpenRequest The protocols are those that the client offers. */
/** @typedef {{ state?: string, protocol?: string }} Acceptance The state, such as the user's name, is passed to each later call. */
/** @typedef {{ status: number, reason?: string }} Refusal A response with a status from 400 to 599. */
/**
 * The events of a connection. They arrive in order, and each may reach another instance.
 * @typedef {object} Handler
 * @property {(connection: Connection, request: OpenRequest) => Acceptance | Refusal | Promise<Acceptance | Refusal>} open
 *   Accepts or refuses a connection. An exception refuses it with status 500.
 * @property {(connection: Connection, state: string, data: Data) => unknown} message An exception closes the connection.
 * @property {(connection: Connection, state: string, code: number, reason: string) => unknown} [close]
 */

/** A connection by its id, which is valid on every node. Operations on a closed one fail with `closed`. */
export class Connection {
  /** @param {string} id */
  constructor(id) {
    this.id = id;
  }

  /**
   * Queues a message at the connection's gateway.
   * @param {Data} data
   */
  send(data) {
    call(() => host.send(this.id, toFrame(data)));
  }

  /** Closes the connection after its queued messages. */
  close(code = 1000, reason = "") {
    // The bindings would wrap a larger number around.
    if (code !== (code & 0xffff)) throw new WattleError("invalid", `${code} is not a close code`);
    call(() => host.close(this.id, code, reason));
  }

  /** @param {string} group */
  join(group) {
    call(() => host.join(this.id, group));
  }

  /** @param {string} group */
  leave(group) {
    call(() => host.leave(this.id, group));
  }
}

/**
 * Queues a message for all connections in a group. The result counts them, and the gateways that did not respond.
 * @param {string} group
 * @param {Data} data
 * @returns {{ connections: number, missedGateways: number }}
 */
export function broadcast(group, data) {
  return { ...call(() => host.broadcast(group, toFrame(data))) };
}

/**
 * Export the result as `"wattle:websocket/handler@0.1.0"`.
 * @param {Handler} handler
 */
export function onWebSocket(handler) {
  return {
    /** @type {(id: string, request: { pathWithQuery: string, headers: [string, Uint8Array][], protocols: string[] }) => Promise<Acceptance>} */
    async onOpen(id, { pathWithQuery, headers: fields, protocols }) {
      let answer;
      try {
        const headers = new Headers();
        for (const [name, value] of fields) headers.append(name, Array.from(value, (byte) => String.fromCharCode(byte)).join(""));
        const url = new URL(`ws://localhost${pathWithQuery}`);
        url.host = headers.get("host") ?? url.host;
        answer = await handler.open(new Connection(id), { url, headers, protocols: Array.from(protocols) });
        // A forgotten `return`, or `return false`, must not let a client in.
        if (typeof answer !== "object" || !answer) throw new WattleError("invalid", "open must return { state } or { status }");
      } catch (error) {
        report(error);
        answer = { status: 500, reason: "internal error" };
      }
      // The bindings turn a thrown value that is not an Error into the function's error.
      if ("status" in answer) throw { status: answer.status, reason: answer.reason ?? "" };
      return { state: answer.state ?? "", protocol: answer.protocol };
    },

    /** @type {(id: string, state: string, frame: Frame) => Promise<void>} */
    onMessage: (id, state, { val }) => run(() => handler.message(new Connection(id), state, adopt(val))),

    /** @type {(id: string, state: string, code: number, reason: string) => Promise<void>} */
    onClose: (id, state, code, reason) => run(() => handler.close?.(new Connection(id), state, code, reason)),
  };
}

/** @returns {Frame} */
function toFrame(/** @type {Data} */ data) {
  return typeof data === "string" ? { tag: "text", val: data } : { tag: "binary", val: toBytes(data) };
}
