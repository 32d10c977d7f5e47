// Commands to copy. The dashboard is read-only, because a browser holds no operator key.

import { h } from "./dom.js";

/** @typedef {import("./types.js").Summary} Summary */

/**
 * A list of commands, each with what it does.
 * @param {Summary} summary
 * @param {[string, ...string[]][]} commands what it does, and the words behind `wattle`
 */
export function commands(summary, commands) {
  const rows = commands.flatMap(([what, ...words]) => {
    const line = ["wattle", ...words, ...summary.flags].map(quoted).join(" ");
    const copy = h("button", { type: "button", "data-copy": line, "aria-label": `Copy: ${line}` }, "Copy");
    return [h("dt", {}, what), h("dd", {}, h("code", {}, line), copy)];
  });
  return h("dl", { class: "commands" }, ...rows);
}

/**
 * Quotes a word for the shell.
 * @param {string} word
 */
function quoted(word) {
  return /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`;
}

/**
 * Copies a button's command, and confirms it on the button.
 * @param {HTMLElement} button
 */
export async function copy(button) {
  await navigator.clipboard.writeText(button.dataset["copy"] ?? "");
  button.textContent = "Copied";
  setTimeout(() => (button.textContent = "Copy"), 1500);
}
