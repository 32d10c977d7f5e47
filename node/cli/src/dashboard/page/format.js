// Names, times and numbers, as people read them.

import { h } from "./dom.js";
import { to } from "./routes.js";

/** @typedef {import("./types.js").Summary} Summary */

const number = new Intl.NumberFormat("en");
const clock = new Intl.DateTimeFormat("en-GB", { hour: "2-digit", minute: "2-digit", second: "2-digit" });
const shortClock = new Intl.DateTimeFormat("en-GB", { hour: "2-digit", minute: "2-digit" });
const day = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium" });

/** @param {number | undefined} count */
export function count(count) {
  return count === undefined ? "–" : number.format(count);
}

/**
 * `1 node`, `2 nodes`.
 * @param {number} many
 * @param {string} what
 */
export function counted(many, what) {
  return `${number.format(many)} ${what}${many === 1 ? "" : "s"}`;
}

/**
 * A timestamp in the browser's time zone; the full form is shown on demand.
 * @param {number} millis
 */
export function moment(millis) {
  const at = new Date(millis);
  if (Number.isNaN(at.getTime())) return h("span", {}, "–");
  const isToday = at.toDateString() === new Date().toDateString();
  const text = isToday ? clock.format(at) : `${day.format(at)}, ${clock.format(at)}`;
  return h("time", { datetime: at.toISOString(), title: at.toISOString() }, text);
}

/**
 * A time to the minute, with its date unless it is today.
 * @param {number} millis
 */
export function minute(millis) {
  const at = new Date(millis);
  if (Number.isNaN(at.getTime())) return "–";
  return at.toDateString() === new Date().toDateString() ? shortClock.format(at) : `${day.format(at)}, ${shortClock.format(at)}`;
}

/** @param {number} millis */
export function age(millis) {
  const seconds = Math.floor(millis / 1000);
  if (seconds < 60) return `${seconds} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`;
  return seconds < 86400 ? `${Math.floor(seconds / 3600)} h` : `${Math.floor(seconds / 86400)} d`;
}

/** @param {number} bytes */
export function size(bytes) {
  if (bytes < 1024) return `${bytes} B`;
  return bytes < 1 << 20 ? `${Math.round(bytes / 1024)} KiB` : `${Math.round(bytes / (1 << 20))} MiB`;
}

/**
 * The display name of a node. An unknown node has only its id.
 * @param {Summary} summary
 * @param {string} id
 */
export function name(summary, id) {
  return summary.nodes[id]?.name ?? id.slice(-8);
}

/**
 * A link to a node.
 * @param {Summary} summary
 * @param {string} id
 */
export function node(summary, id) {
  return h("a", { href: to(["nodes", id]) }, name(summary, id));
}

/**
 * Links to several nodes, the first few of them.
 * @param {Summary} summary
 * @param {string[]} ids
 */
export function nodes(summary, ids) {
  const FEW = 4;
  if (ids.length === 0) return ["–"];
  const links = ids.slice(0, FEW).flatMap((id, at) => (at === 0 ? [node(summary, id)] : [", ", node(summary, id)]));
  return ids.length > FEW ? [...links, ` and ${ids.length - FEW} more`] : links;
}

/**
 * The reachability of one node from another, in words.
 * @param {string} seen
 */
export function seen(seen) {
  /** @type {Record<string, string>} */
  const words = {
    here: "this node",
    direct: "connected",
    relayed: "through another node",
    "one-way": "doesn't hear this node",
    "heard-of": "heard of, not connected",
  };
  return Object.hasOwn(words, seen) ? words[seen] : seen;
}
