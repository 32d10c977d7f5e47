// All apps.

import { h } from "../dom.js";
import { count, nodes } from "../format.js";
import { badge } from "../health.js";
import { to } from "../routes.js";
import { filter, fits, table } from "../table.js";

/** @typedef {import("../types.js").Summary} Summary */
/** @typedef {import("../types.js").AppInfo} AppInfo */

export const heads = ["App", "State", "Runs", "On", "Calls", "Failed", "Note"];

/** @type {import("../types.js").View} */
export function apps({ summary, place }) {
  const all = rows(summary).filter(({ name, note }) => fits(place, name, note));
  return [
    h("h1", {}, "Apps"),
    filter(place, "Filter"),
    all.length > 0 ? table(place, "Apps", heads, all, (row) => row.cells()) : h("p", {}, "There is no such app."),
  ];
}

/**
 * A row for each app.
 * @param {Summary} summary
 */
export function rows(summary) {
  return Object.keys(summary.apps).sort().map((name) => {
    const app = /** @type {AppInfo} */ (summary.apps[name]);
    const components = Object.entries(app.components);
    const running = components.reduce((sum, [, part]) => sum + Math.min(part.running.length, part.wanted), 0);
    const wanted = components.reduce((sum, [, part]) => sum + (part.silent ? 0 : part.wanted), 0);
    const on = [...new Set(components.flatMap(([, part]) => part.running))].sort();
    const known = components.filter(([, part]) => part.calls !== undefined);
    const sum = (/** @type {"calls" | "failed"} */ what) =>
      known.length > 0 ? known.reduce((sum, [, part]) => sum + (part[what] ?? 0), 0) : undefined;
    const why = components.find(([, part]) => part.why);
    const health = app.health;
    const shortfall = why ? `${why[0]}: ${why[1].why}` : "";
    const note = [summary.sited ? health?.summary : shortfall, app.update].filter(Boolean).join("; ");
    const failed = sum("failed");
    return {
      name,
      note,
      isBad: health?.attention ?? false,
      cells: () => [
        h("a", { href: to(["apps", name]) }, name),
        h("span", { class: "whole" }, health ? badge(health, health.state === "no-contact" && health.serves ? "partly unknown" : undefined) : "–"),
        h("span", { class: "whole" }, wanted === 0 && health?.state === "no-contact" ? "unknown" : `${running} of ${wanted}`),
        nodes(summary, on),
        count(sum("calls")),
        h("span", { class: (failed ?? 0) > 0 && "bad" }, count(failed)),
        note,
      ],
    };
  });
}
