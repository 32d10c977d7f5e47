// The data of the fakes. Each fake has the same exports as the module of its name in `host`.

/** @import { Message } from "../handlers.js" */
/** @import { Tables } from "./outbox.js" */

class State {
  /** @type {Map<string, string>} */ config = new Map();
  /** @type {Map<string, Uint8Array>} */ secrets = new Map();
  /** @type {Map<string, Map<string, { value: Uint8Array, deadline: number }>>} */ buckets = new Map();
  /** @type {Map<string, Map<string, Uint8Array>>} */ containers = new Map();
  /** @type {Map<string, { close(): void, abandon(): void }>} */ databases = new Map();
  /** @type {Map<string, (message: Message) => unknown>} */ responders = new Map();
  /** @type {Map<string, import("./websockets.js").Client>} */ clients = new Map();
  /** @type {Message[]} */ published = [];
  /** @type {Message[] | undefined} */ uncommitted;
  /** @type {Tables} */ outbox = { sent: [], scheduled: [] };
  /** @type {Tables | undefined} The outbox as the open transaction sees it. */ draft;
  /** @type {{ origin: string, rejection?: string } | undefined} */ handling;
  /** @type {string | undefined} */ originApp;
  hasOutbox = false;
  sequence = 0n;
  now = 0;
}

export let state = new State();

/** Empties all fakes. */
export function reset() {
  for (const database of state.databases.values()) database.close();
  state = new State();
}

/**
 * An error as the bindings throw it.
 * @param {string} tag
 * @param {string} val
 */
export function failure(tag, val) {
  return Object.assign(new Error(val), { payload: { tag, val } });
}
