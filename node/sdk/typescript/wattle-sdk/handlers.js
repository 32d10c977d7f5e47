// Turns functions into the exports that handle messages and timers. After an exception, the node retries the call.

import { adopt, run, toBytes, toText } from "./internal.js";

/** @typedef {{ publisher: string, sequence: bigint }} MessageId */
/** @typedef {{ timer: string, planned: Date, attempt: number }} Firing */

export class Message {
  /**
   * @param {string} subject
   * @param {string | Uint8Array} body
   * @param {MessageId} [id] Only a durable message has one.
   */
  constructor(subject, body, id) {
    this.subject = subject;
    this.body = toBytes(body);
    this.id = id;
  }

  text() {
    return toText(this.body);
  }

  /** @returns {unknown} */
  json() {
    return JSON.parse(this.text());
  }
}

/**
 * Export the result as `"wattle:messaging/incoming-handler@0.1.0"`.
 * @param {(message: Message) => unknown} handler
 * @returns {{ handle(message: { subject: string, body: Uint8Array, id?: MessageId }): Promise<void> }}
 */
export function onMessage(handler) {
  return { handle: ({ subject, body, id }) => run(() => handler(new Message(subject, adopt(body), id))) };
}

/**
 * Export the result as `"wattle:timers/handler@0.1.0"`.
 * @param {(firing: Firing) => unknown} handler
 * @returns {{ handle(firing: { timer: string, planned: bigint, attempt: number }): Promise<void> }}
 */
export function onTimer(handler) {
  return { handle: (firing) => run(() => handler({ ...firing, planned: new Date(Number(firing.planned)) })) };
}
