// All nodes.

import { h } from "../dom.js";
import { count, node as link, seen } from "../format.js";
import { badge } from "../health.js";
import { parts } from "../map/draw.js";
import { filter, fits, table } from "../table.js";

/** @typedef {import("../types.js").NodeInfo} NodeInfo */

/** @type {import("../types.js").View} */
export function nodes({ summary, place }) {
  const runs = parts(summary);
  const all = Object.entries(summary.nodes)
    .filter(([id, node]) => fits(place, node.name, id, node.cell, node.labels))
    .sort(([, a], [, b]) => a.cell.localeCompare(b.cell) || a.name.localeCompare(b.name));
  const heads = ["Node", "Status", "Site", "Labels", "Runs", "Round trip", "Version"];
  const rows = table(place, "Nodes", heads, all, ([id, node]) => [
    link(summary, id),
    status(summary, node),
    node.bridge ? `${node.cell} (connects to other sites)` : node.cell,
    node.labels ?? "–",
    count(runs.get(id) ?? 0),
    node.rtt ?? "–",
    node.version ?? "–",
  ]);
  return [h("h1", {}, "Nodes"), filter(place, "Filter"), all.length > 0 ? rows : h("p", {}, "There is no such node.")];
}

/**
 * The status of a node. One in a cell without contact may be running well.
 * @param {import("../types.js").Summary} summary
 * @param {NodeInfo} node
 */
export function status(summary, node) {
  const cell = summary.cells?.[node.cell];
  if (cell?.state === "no-contact" && node.seen !== "left") return badge(cell);
  return h("span", { class: ["unreachable", "suspect"].includes(node.seen) && "bad" }, seen(node.seen));
}
