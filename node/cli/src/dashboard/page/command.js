// Commands to copy. The dashboard is read-only, because a browser holds no operator key.

import { h } from "./dom.js";

/** @typedef {import("./types.js").Summary} Summary */

/** A command in the advice of a problem: it follows a colon, a bracket or "run", and ends with its clause. */
const COMMAND = /(?<=: |\(|\brun )(wattle (?:'[^']*'|\\'|[^;,()'])+?)(?=[;)]| \(|\. |$)/;

/**
 * The advice of a problem, with a button for each of its commands.
 * @param {Summary} summary
 * @param {string} text
 */
export function advice(summary, text) {
  return `To do: ${text}`.split(COMMAND).map((part, at) => {
    // A semicolon after a button would look like a part of the command.
    if (at % 2 === 0) return part.replace(/^; /, " · ");
    const isForNode = !/^wattle (help|up) /.test(part);
    return h("span", { class: "command" }, copyable([part, ...(isForNode ? summary.flags.map(quoted) : [])].join(" ")));
  });
}

/**
 * A list of commands, each with what it does.
 * @param {Summary} summary
 * @param {[string, ...string[]][]} commands what it does, and the words behind `wattle`
 */
export function commands(summary, commands) {
  const rows = commands.flatMap(([what, ...words]) =>
    [h("dt", {}, what), h("dd", { class: "command" }, copyable(["wattle", ...words, ...summary.flags].map(quoted).join(" ")))]);
  return h("dl", { class: "commands" }, ...rows);
}

/** @param {string} line */
function copyable(line) {
  return [h("code", {}, line), h("button", { type: "button", "data-copy": line, "aria-label": `Copy: ${line}` }, "Copy")];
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
