// The state of an app or a site, as a sign, a word and a colour. Each alone tells the states apart.

import { h } from "./dom.js";

/** @typedef {{state: string, attention?: boolean}} Stated */
/** @typedef {{kind: string, sign: string, word: string, rank: number}} Look */

/** @type {Record<string, Look>} */
const LOOKS = {
  failing: { kind: "failing", sign: "✕", word: "failing", rank: 0 },
  critical: { kind: "failing", sign: "✕", word: "critical", rank: 1 },
  "no-contact": { kind: "silent", sign: "?", word: "no contact", rank: 2 },
  warning: { kind: "warning", sign: "!", word: "with a warning", rank: 3 },
  "serving-warning": { kind: "warning", sign: "!", word: "serving, with a warning", rank: 3 },
  "offline-warning": { kind: "warning", sign: "!", word: "offline, with a warning", rank: 3 },
  waiting: { kind: "pending", sign: "…", word: "waiting", rank: 4 },
  starting: { kind: "pending", sign: "…", word: "starting", rank: 5 },
  serving: { kind: "serving", sign: "✓", word: "serving", rank: 6 },
  offline: { kind: "idle", sign: "⇄", word: "offline", rank: 7 },
  idle: { kind: "idle", sign: "–", word: "without an app", rank: 8 },
  vacant: { kind: "idle", sign: "–", word: "without a machine", rank: 9 },
  unseen: { kind: "idle", sign: "–", word: "not visible from here", rank: 10 },
  planned: { kind: "idle", sign: "–", word: "planned", rank: 11 },
  closed: { kind: "idle", sign: "–", word: "closed", rank: 12 },
  silenced: { kind: "idle", sign: "–", word: "silenced", rank: 13 },
};

/**
 * @param {Stated} stated
 * @returns {Look}
 */
export function look({ state, attention }) {
  const name = attention && ["serving", "offline"].includes(state) ? `${state}-warning` : state;
  return (Object.hasOwn(LOOKS, name) ? LOOKS[name] : undefined) ?? { kind: "pending", sign: "?", word: state, rank: 4 };
}

/**
 * @param {Stated} stated
 * @param {string} [text] replaces the word
 */
export function badge(stated, text) {
  const { kind, sign, word } = look(stated);
  return h("span", { class: `state ${kind}` }, h("span", { class: "sign", "aria-hidden": "true" }, sign), text ?? word);
}
