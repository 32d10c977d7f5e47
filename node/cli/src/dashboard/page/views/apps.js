// All apps.

import { h } from "../dom.js";
import { atLeast, nodes } from "../format.js";
import { badge } from "../health.js";
import { to } from "../routes.js";
import { table } from "../table.js";

/** @typedef {import("../types.js").AppInfo} AppInfo */

/** @type {import("../types.js").View} */
export function apps(context) {
  const all = Object.keys(context.summary.apps).sort();
  return [h("h1", {}, "Apps"), all.length > 0 ? appsTable(context, all) : h("p", {}, "No app is declared yet.")];
}

/**
 * @param {import("../types.js").Context} context
 * @param {string[]} names
 */
export function appsTable({ summary, place }, names) {
  return table(place, "Apps", ["App", "State", "Runs", "On", "Calls", "Failed"], names, (name) => {
    const { components, health } = /** @type {AppInfo} */ (summary.apps[name]);
    const parts = Object.values(components);
    const running = parts.reduce((sum, part) => sum + Math.min(part.running.length, part.wanted), 0);
    const wanted = parts.reduce((sum, part) => sum + (part.silent ? 0 : part.wanted), 0);
    const known = parts.filter((part) => part.calls !== undefined);
    const sum = (/** @type {"calls" | "failed"} */ what) =>
      known.length > 0 ? known.reduce((sum, part) => sum + (part[what] ?? 0), 0) : undefined;
    const isPartial = parts.some((part) => part.partial);
    const failed = sum("failed");
    return [
      h("a", { href: to(["apps", name]) }, name),
      health ? badge(health, health.summary) : "–",
      h("span", { class: "whole" }, wanted === 0 && health?.state === "no-contact" ? "unknown" : `${running} of ${wanted}`),
      nodes(summary, [...new Set(parts.flatMap((part) => part.running))].sort()),
      atLeast(sum("calls"), isPartial),
      h("span", { class: (failed ?? 0) > 0 && "bad" }, atLeast(failed, isPartial)),
    ];
  });
}
