// A gateway on which every connection is open until the component closes it.

import { toBytes } from "../internal.js";
import { failure, state } from "./state.js";

/** @import { Data, Frame } from "../websockets.js" */
/** @typedef {{ received: Data[], groups: Set<string>, isClosed: boolean }} Client */

/** Maximum sizes, in bytes. */
const MAX_MESSAGE = 256 * 1024;
const MAX_REASON = 123;
const MAX_GROUP_NAME = 256;
/** Maximum number of groups of one connection. */
const MAX_GROUPS = 64;

export function send(/** @type {string} */ id, /** @type {Frame} */ { val }) {
  checkSize("the message", val, MAX_MESSAGE);
  open(id).received.push(val.slice());
}

export function close(/** @type {string} */ id, /** @type {number} */ code, /** @type {string} */ reason) {
  const isAllowed = [
    [1000, 1003],
    [1007, 1013],
    [3000, 4999],
  ].some(([first, last]) => first <= code && code <= last);
  if (!isAllowed) throw failure("invalid", `${code} is not a close code: use 1000 to 1003, 1007 to 1013, or 3000 to 4999`);
  checkSize("the reason", reason, MAX_REASON);
  open(id).isClosed = true;
}

export function join(/** @type {string} */ id, /** @type {string} */ group) {
  checkGroup(group);
  const { groups } = open(id);
  if (!groups.has(group) && groups.size >= MAX_GROUPS) throw failure("invalid", `a connection can be in ${MAX_GROUPS} groups`);
  groups.add(group);
}

export function leave(/** @type {string} */ id, /** @type {string} */ group) {
  checkGroup(group);
  open(id).groups.delete(group);
}

export function broadcast(/** @type {string} */ group, /** @type {Frame} */ { val }) {
  checkGroup(group);
  checkSize("the message", val, MAX_MESSAGE);
  const members = [...state.clients.values()].filter((client) => !client.isClosed && client.groups.has(group));
  for (const client of members) client.received.push(val.slice());
  return { connections: members.length, missedGateways: 0 };
}

/** @returns {Client} */
function open(/** @type {string} */ id) {
  const client = state.clients.get(id) ?? { received: [], groups: new Set(), isClosed: false };
  state.clients.set(id, client);
  if (client.isClosed) throw failure("closed", "the connection is closed");
  return client;
}

function checkGroup(/** @type {string} */ group) {
  if (!group) throw failure("invalid", "the group's name is empty");
  checkSize("the group's name", group, MAX_GROUP_NAME);
}

function checkSize(/** @type {string} */ what, /** @type {Data} */ data, /** @type {number} */ limit) {
  const size = toBytes(data).length;
  if (size > limit) throw failure("invalid", `${what} has ${size} bytes, and the limit is ${limit}`);
}
