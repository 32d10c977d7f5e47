// Recognizes the statements that begin and end transactions and savepoints.

import { failure } from "./state.js";

/** @typedef {{ kind: "begin" } | { kind: "end", commits: boolean, chains: boolean }} Boundary */
/** @typedef {Boundary | { kind: "savepoint" | "release" | "rollback-to", name: string }} Control */

/** A comment, a quoted name, a word or another character. */
const TOKEN = /--.*|\/\*[^]*?\*\/|"(?:[^"]|"")*"|'(?:[^']|'')*'|`[^`]*`|\[[^\]]*\]|[\w$\x80-\uffff]+|\S/g;

/**
 * @param {string} statement
 * @returns {Control | undefined} `undefined` for an ordinary statement.
 */
export function parse(statement) {
  const words = (statement.toLowerCase().match(TOKEN) ?? []).filter((word) => !/^(--|\/\*|;)/.test(word));
  const eat = (/** @type {string[]} */ ...choices) => choices.includes(words[0]) && Boolean(words.shift());
  const name = () => (words.at(-1) ?? "").replace(/^["'`[]|["'`\]]$/g, "");
  const complete = (/** @type {Control} */ control) => {
    if (words.length === 0) return control;
    throw failure("syntax", "the transaction statement is followed by more text: run statements one by one");
  };
  const twoPhase = () => failure("refused", "two-phase commit is not supported: use COMMIT or ROLLBACK");

  if (eat("begin") || (eat("start") && words[0] === "transaction")) {
    eat("deferred", "immediate", "exclusive");
    eat("transaction", "work");
    return complete({ kind: "begin" });
  }
  if (eat("savepoint")) return { kind: "savepoint", name: name() };
  if (eat("release")) return { kind: "release", name: name() };
  if (eat("prepare") && eat("transaction")) throw twoPhase();
  const commits = eat("commit", "end");
  if (!commits && !eat("rollback", "abort")) return undefined;
  if (eat("prepared")) throw twoPhase();
  eat("transaction", "work");
  if (!commits && eat("to")) return { kind: "rollback-to", name: name() };
  const chains = eat("and") && !eat("no");
  eat("chain");
  return complete({ kind: "end", commits, chains });
}
