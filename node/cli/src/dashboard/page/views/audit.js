// The last entries of the node's audit log.

import { commands } from "../command.js";
import { h } from "../dom.js";
import { moment } from "../format.js";
import { filter, fits, table } from "../table.js";

/** @typedef {import("../types.js").AuditEntry} AuditEntry */

/** @type {import("../types.js").View} */
export function audit({ summary, place, ask }) {
  const { value, error } = ask("audit");
  const heading = h("h1", {}, "Audit log");
  if (error) return [heading, h("p", { class: "bad" }, error)];
  if (!value) return [heading, h("p", { class: "quiet" }, "Reading and verifying the log …")];
  const all = /** @type {AuditEntry[]} */ (value.entries).toReversed()
    .map((entry) => ({ ...entry, text: details(entry) }))
    .filter(({ what, text }) => fits(place, what, text));
  return [
    heading,
    h("p", { class: value.problem && "bad" }, value.problem ?? "Verified: no entry was changed, removed or inserted."),
    filter(place, "Filter"),
    table(place, "Entries, newest first", ["Number", "When", "What", "Details"], all, ({ n, at, what, text }) =>
      [n, moment(at), what, text]),
    h("h2", {}, "Commands"),
    commands(summary, [
      ["Show what was refused", "access", "audit", "query", "--what", "refusals", "--since", "2h"],
      ["Export the log", "access", "audit", "export", "--out", "audit.log"],
    ]),
  ];
}

/**
 * The fields of an entry, as text.
 * @param {AuditEntry} entry
 */
export function details(entry) {
  const rest = Object.entries(entry).filter(([name]) => !["n", "at", "what"].includes(name));
  return rest.map(([name, value]) => `${name}=${typeof value === "string" ? value : JSON.stringify(value)}`).join(" ");
}
