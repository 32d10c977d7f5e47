// The overview answers "what needs me?": a headline and the problems, and then the rollouts, the sites and the apps.

import { h, s } from "../dom.js";
import { count, counted, name, node, seen } from "../format.js";
import { calls, cuts, map } from "../map/draw.js";
import { cylinder } from "../map/sites.js";
import { to } from "../routes.js";
import { table } from "../table.js";
import { appsTable } from "./apps.js";
import { present, problems } from "./problems.js";
import { rollouts } from "./rollouts.js";
import { inOrder, sitesTable, totals } from "./sites.js";

/** @typedef {import("../types.js").Summary} Summary */
/** @typedef {import("../types.js").Context} Context */

const SIGNS = { good: "✓", silenced: "–", attention: "!", unknown: "?", bad: "✕" };

/** Replaces the verdict when the node does not respond, since the last one may no longer be true. */
const STALE = /** @type {const} */ ({ level: "unknown", sentence: "The current state is unknown." });

/** With more sites than this, there is no map, and their totals replace their table. It also limits the apps. */
const FEW = 12;

/** @type {import("../types.js").View} */
export function overview(context) {
  const { summary, width, isStale } = context;
  const { remarks, survival } = summary.verdict;
  const { level, sentence } = isStale ? STALE : summary.verdict;
  const sites = inOrder(summary);
  const isSmall = sites.length <= FEW;
  return [
    h("h1", { class: `verdict ${level}`, "aria-live": "polite", "data-sign": SIGNS[level] }, sentence),
    h("p", { class: "quiet" }, facts(summary)),
    ...(remarks ?? []).map((remark) => h("p", { class: "quiet" }, remark)),
    problems(summary, present(summary)),
    rollouts(summary),
    sites.length > 1
      ? h("section", { "aria-label": "Sites" }, h("h2", {}, "Sites"), isSmall ? sitesTable(context, sites) : totals(sites))
      : null,
    isSmall ? h("figure", {}, map(summary, width), legend(summary), between(context)) : null,
    h("section", { "aria-label": "Apps" }, apps(context)),
    survival ? h("section", { "aria-label": "Fault tolerance" }, h("h2", {}, "If a machine fails"), h("p", {}, survival)) : null,
  ];
}

/** @param {Summary} summary */
function facts(summary) {
  const nodes = Object.values(summary.nodes);
  const cells = new Set(nodes.map((node) => node.cell)).size;
  const components = Object.values(summary.apps).reduce((sum, app) => sum + Object.keys(app.components).length, 0);
  const rate = calls(summary).reduce((sum, calls) => sum + (calls.rate ?? 0), 0);
  return [
    counted(nodes.length, "node") + (cells > 1 ? ` at ${count(cells)} sites` : ""),
    counted(Object.keys(summary.apps).length, "app"),
    counted(components, "component"),
    rate >= 1 && `${counted(Math.round(rate), "call")} per second between nodes`,
  ].filter(Boolean).join(" · ");
}

/** @param {Summary} summary */
function legend(summary) {
  const hasCuts = cuts(summary).length > 0;
  return h("figcaption", { class: "legend" },
    h("span", { class: "calls" }, "calls"),
    hasCuts && h("span", { class: "cut" }, "unreachable from the near side"),
    hasCuts && h("span", { class: "detour" }, "no direct connection"),
    Object.values(summary.nodes).some((node) => node.data) &&
      h("span", { class: "data" }, s("svg", { width: 14, height: 18, "aria-hidden": "true" }, cylinder(7, 9)), "has the data of a store"),
    h("span", { class: "here" }, `${name(summary, summary.here)}, the reporting node`));
}

/**
 * The lines of the map as a table.
 * @param {Context} context
 */
function between({ summary, place }) {
  const [made, missed] = [calls(summary), cuts(summary)];
  if (made.length + missed.length === 0) return null;
  const heading = h("summary", {}, "Connections as a table");
  // There may be hundreds of rows, so they are built only when shown.
  const isOpen = document.querySelector("details#between[open]") !== null;
  if (!isOpen) return h("details", { id: "between" }, heading);
  const rows = [
    ...missed.map(({ from, to, seen: how }) => [node(summary, from), node(summary, to), seen(how), "", ""]),
    ...made.map((calls) => {
      const { from, to, total, rate, failed } = calls;
      return [node(summary, from), node(summary, to), `${count(rate ?? 0)} calls per second`, count(total), count(failed ?? 0)];
    }),
  ];
  return h("details", { id: "between" }, heading,
    table(place, "Between nodes", ["From", "To", "How", "Calls", "Failed"], rows, (row) => row));
}

/** @param {Context} context */
function apps(context) {
  const { apps } = context.summary;
  const all = Object.keys(apps).sort();
  if (all.length === 0) {
    return [h("h2", {}, "Apps"), h("p", {}, "No app is declared yet. In a project, ", h("code", {}, "wattle deploy"), " declares one.")];
  }
  // Apps that need attention come first.
  const attention = (/** @type {string} */ name) => Number(apps[name]?.health?.attention ?? false);
  const first = all.toSorted((a, b) => attention(b) - attention(a)).slice(0, FEW);
  const rest = all.length > FEW && h("p", { class: "links" }, h("a", { href: to(["apps"]) }, `All ${count(all.length)} apps`));
  return [h("h2", {}, "Apps"), appsTable(context, first), rest];
}
