// Names, times and numbers, as people read them.

import { h } from "./dom.js";
import { to } from "./routes.js";

/** @typedef {import("./types.js").Summary} Summary */
/** @typedef {import("./dom.js").Child} Child */

const number = new Intl.NumberFormat("en");
const clock = new Intl.DateTimeFormat("en-GB", { hour: "2-digit", minute: "2-digit", second: "2-digit" });
const shortClock = new Intl.DateTimeFormat("en-GB", { hour: "2-digit", minute: "2-digit" });
const day = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium" });

/** Compares names as people sort them: shop-9 before shop-10. */
export const byName = new Intl.Collator("en", { numeric: true }).compare;

/** @param {number | undefined} count */
export function count(count) {
  return count === undefined ? "–" : number.format(count);
}

/**
 * A sum to which not all nodes may have contributed.
 * @param {number | undefined} sum
 * @param {boolean | undefined} isPartial
 */
export function atLeast(sum, isPartial) {
  return sum !== undefined && isPartial ? `${count(sum)} or more` : count(sum);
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
  const seconds = Math.max(0, Math.floor(millis / 1000));
  if (seconds < 60) return `${seconds} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`;
  return seconds < 86400 ? `${Math.floor(seconds / 3600)} h` : `${Math.floor(seconds / 86400)} d`;
}

/** @param {number} bytes */
export function size(bytes) {
  if (bytes < 1024) return `${bytes} B`;
  if (bytes >= 10 * 2 ** 30) return `${Math.round(bytes / 2 ** 30)} GiB`;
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
 * The name of a site for people.
 * @param {Summary} summary
 * @param {string} key
 */
export function siteName(summary, key) {
  return (Object.hasOwn(summary.sites, key) ? summary.sites[key]?.name : undefined) ?? key;
}

/**
 * A link to a site.
 * @param {Summary} summary
 * @param {string} key
 * @param {string} [name] for a site that only the roster has
 */
export function site(summary, key, name) {
  if (!name && !Object.hasOwn(summary.sites, key)) return key === "-" ? "no site yet" : key;
  return h("a", { href: to(["sites", key]) }, name ?? siteName(summary, key));
}

/**
 * Those of `parts` that exist, with a separator between them.
 * @param {Child[]} parts
 * @param {string | Node} separator
 */
export function joined(parts, separator) {
  const between = () => (separator instanceof Node ? separator.cloneNode(true) : separator);
  return parts.filter(Boolean).flatMap((part, at) => (at > 0 ? [between(), part] : [part]));
}

/**
 * A long text, such as a chain of errors, that is shown on demand.
 * @param {string} title
 * @param {string} text
 */
export function folded(title, text) {
  return h("details", { class: "folded" }, h("summary", {}, title), h("code", {}, text));
}

/**
 * The reasons for a state, each with its error folded.
 * @param {import("./types.js").Note[]} [all]
 */
export function notes(all = []) {
  return all.map(({ text, error }) => h("div", {}, h("p", {}, text), error && folded("Error", error)));
}

/**
 * The place of a fact that is not known.
 * @param {string} [what]
 */
export function unknown(what) {
  return h("span", { class: "unknown" }, what ? `unknown: ${what}` : "unknown");
}

/**
 * The place of a response that has failed, or has yet to arrive.
 * @param {import("./types.js").Answer} answer
 */
export function pending({ error }) {
  return error ? h("div", {}, unknown(), folded("Error", error)) : h("p", { class: "quiet" }, "Loading …");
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
