// All nodes.

import { h } from "../dom.js";
import { byName, count, minute, node as link, seen, site, siteName, unknown } from "../format.js";
import { badge } from "../health.js";
import { parts } from "../map/draw.js";
import { table } from "../table.js";

/** @typedef {import("../types.js").NodeInfo} NodeInfo */

/** @type {import("../types.js").View} */
export function nodes(context) {
  return [h("h1", {}, "Nodes"), nodesTable(context, Object.entries(context.summary.nodes))];
}

/**
 * @param {import("../types.js").Context} context
 * @param {[string, NodeInfo][]} rows
 */
export function nodesTable({ summary, place }, rows) {
  const runs = parts(summary);
  const all = rows.toSorted(([, a], [, b]) => byName(siteName(summary, a.cell), siteName(summary, b.cell)) || byName(a.name, b.name));
  const heads = ["Node", "Status", "Site", "Labels", "Runs", "Round trip", "Version"];
  return table(place, "Nodes", heads, all, ([id, node]) => [
    link(summary, id),
    status(summary, node),
    site(summary, node.cell),
    node.labels ?? "–",
    count(runs.get(id) ?? 0),
    node.rtt ?? "–",
    node.version ?? "–",
  ]);
}

/**
 * The status of a node. One in a cell without contact may be running well.
 * @param {import("../types.js").Summary} summary
 * @param {NodeInfo} node
 */
export function status(summary, node) {
  if (summary.sites[node.cell]?.contact === "lost" && node.seen !== "left") return badge({ state: "no-contact" });
  return h("span", { class: ["unreachable", "suspect"].includes(node.seen) && "bad" }, seen(node.seen));
}

/**
 * Its multiaddress as a host and a port, if it has them.
 * @param {NodeInfo} node
 */
export function address({ address }) {
  if (!address) return unknown();
  const [, kind, host, port] = /^\/(ip[46]|dns[46]?)\/([^/]+)\/(?:udp|tcp)\/(\d+)/.exec(address) ?? [];
  return h("code", { title: address }, host ? `${kind === "ip6" ? `[${host}]` : host}:${port}` : address);
}

/** @param {NodeInfo} node */
export function disk({ disk }) {
  if (!disk) return unknown();
  return disk === "ok" ? "no warning" : h("span", { class: "bad" }, disk === "low" ? "little space left" : disk);
}

/** @param {NodeInfo} node */
export function certificate({ until, late }) {
  if (until === undefined) return h("span", { class: "quiet" }, "no known expiry");
  return h("span", { class: late && "bad" }, `${until < Date.now() ? "expired" : "valid until"} ${minute(until)}`);
}
