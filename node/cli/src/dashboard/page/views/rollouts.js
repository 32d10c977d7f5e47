// The progress of an app's update or of an upgrade of Wattle, with its pilots and its window.

import { h, s } from "../dom.js";
import { byName, count, counted, folded, joined, minute, node, site } from "../format.js";
import { badge } from "../health.js";
import { to } from "../routes.js";

/** @typedef {import("../types.js").Summary} Summary */
/** @typedef {import("../types.js").Rollout} Rollout */
/** @typedef {import("../types.js").Step} Step */

/** The number of sites or nodes that are named for each state. */
const MOST_NAMED = 5;

/** The look and the words of the states of rollouts and of their steps. Any other is shown as it is. */
/** @type {Record<string, [string, string?]>} */
const STATES = {
  done: ["serving"],
  "went-back": ["warning", "rolled back"],
  "rolled back": ["warning"],
  "values-went-back": ["warning", "values rolled back"],
  "lost-values": ["warning", "has lost values"],
  "lacks-values": ["warning", "lacks values"],
  stopped: ["warning"],
  unable: ["warning"],
  failing: ["failing"],
  partial: ["waiting", "not at all sites"],
  scheduled: ["waiting", "waits for its window"],
  withheld: ["waiting", "held back"],
  "not-seen": ["waiting", "not begun"],
};

/**
 * The unfinished updates, and the upgrade if it is unfinished.
 * @param {Summary} summary
 */
export function rollouts(summary) {
  const { upgrade } = summary;
  const updates = Object.entries(summary.apps).flatMap(([name, { update }]) =>
    update ? [rollout(summary, ["Update of ", h("a", { href: to(["apps", name]) }, name)], update)] : []);
  const all = upgrade && upgrade.state !== "done" ? [rollout(summary, [`Upgrade to Wattle ${upgrade.release}`], upgrade), ...updates] : updates;
  return all.length > 0 ? h("section", { "aria-label": "Rollouts" }, h("h2", {}, "Rollouts"), all) : null;
}

/**
 * @param {Summary} summary
 * @param {import("../dom.js").Child[]} title
 * @param {Rollout} rollout
 */
export function rollout(summary, title, { state, unit, done, total, pilots, window, notes, steps }) {
  /** @type {Map<string, string[]>} */
  const states = new Map();
  for (const [key, step] of Object.entries(steps)) {
    const keys = states.get(step.state) ?? [];
    states.set(step.state, keys);
    keys.push(key);
  }
  const link = (/** @type {string} */ key) => (unit === "site" ? site(summary, key) : node(summary, key));
  const others = [...states].filter(([state]) => state !== "done").sort(([, a], [, b]) => a.length - b.length);
  const opens = Math.min(...Object.values(steps).flatMap((step) => step.opens ?? []));

  const lines = [
    ...others.map(([state, keys]) => [stateOf(state), [`${counted(keys.length, unit)}: `, ...few(keys.sort(byName), link)]]),
    pilots && [pilots.length === 1 ? "Pilot" : "Pilots", few(pilots, (key) => site(summary, key))],
    window && ["Window", [h("code", {}, window), Number.isFinite(opens) && `; it next opens ${minute(opens)}, your time`]],
  ];
  return h("div", { class: "rollout" },
    h("h3", {}, h("span", {}, title), stateOf(state), h("span", { class: "quiet" }, `${count(done)} of ${counted(total, unit)} done`)),
    s("svg", { class: "progress", viewBox: `0 0 ${Math.max(1, total)} 1`, preserveAspectRatio: "none", "aria-hidden": "true" },
      s("rect", { width: done, height: 1 })),
    h("dl", {}, lines.flatMap((line) => (line ? [h("dt", {}, line[0]), h("dd", {}, line[1])] : []))),
    (notes ?? []).map((note) => h("p", { class: "quiet" }, note)));
}

/**
 * The part of one site or node in a rollout, with its error folded.
 * @param {Step | undefined} step
 */
export function progress(step) {
  if (!step) return [];
  const { state, away, opens, why } = step;
  return [
    h("p", {}, joined([stateOf(state), away && "at the last contact", opens !== undefined && `from ${minute(opens)}`], " ")),
    why ? folded("Reason", why) : null,
  ];
}

/** @param {string} state */
function stateOf(state) {
  const [look, words] = (Object.hasOwn(STATES, state) ? STATES[state] : undefined) ?? ["waiting"];
  return badge({ state: look }, words ?? state);
}

/**
 * @param {string[]} keys
 * @param {(key: string) => Node | string} link
 */
function few(keys, link) {
  const more = keys.length - MOST_NAMED;
  return [...joined(keys.slice(0, MOST_NAMED).map(link), ", "), more > 0 && ` and ${count(more)} more`];
}
