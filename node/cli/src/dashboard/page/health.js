// The state of an app or a site, as a sign, a word and a colour. Each alone tells the states apart.

import { h } from "./dom.js";

/** @typedef {{state: string, attention?: boolean}} Stated */
/** @typedef {{kind: string, sign: string, word: string, rank: number}} Look */

/** @type {Record<string, Look>} */
const LOOKS = {
  failing: { kind: "failing", sign: "✕", word: "failing", rank: 0 },
  "no-contact": { kind: "silent", sign: "?", word: "no contact", rank: 1 },
  waiting: { kind: "pending", sign: "…", word: "waiting", rank: 2 },
  starting: { kind: "pending", sign: "…", word: "starting", rank: 3 },
  warning: { kind: "warning", sign: "!", word: "serving, with a warning", rank: 4 },
  serving: { kind: "serving", sign: "✓", word: "serving", rank: 5 },
  "offline-warning": { kind: "warning", sign: "!", word: "offline, with a warning", rank: 4 },
  offline: { kind: "idle", sign: "⇄", word: "offline", rank: 6 },
  idle: { kind: "idle", sign: "–", word: "runs no app", rank: 7 },
};

/**
 * @param {Stated} stated
 * @returns {Look}
 */
export function look({ state, attention }) {
  const name = state === "serving" && attention ? "warning" : state === "offline" && attention ? "offline-warning" : state;
  return (Object.hasOwn(LOOKS, name) ? LOOKS[name] : undefined) ?? { kind: "pending", sign: "?", word: state, rank: 2 };
}

/**
 * @param {Stated} stated
 * @param {string} [text] replaces the word
 */
export function badge(stated, text) {
  const { kind, sign, word } = look(stated);
  return h("span", { class: `state ${kind}` }, h("span", { class: "sign", "aria-hidden": "true" }, sign), text ?? word);
}
