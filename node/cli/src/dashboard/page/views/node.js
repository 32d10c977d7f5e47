// One node: its properties, its components and its connectivity.

import { commands } from "../command.js";
import { h } from "../dom.js";
import { count, folded, name as nameOf, node as link, seen, site } from "../format.js";
import { calls } from "../map/draw.js";
import { to } from "../routes.js";
import { table } from "../table.js";
import { certificate, disk, status } from "./nodes.js";
import { present, problems } from "./problems.js";
import { progress } from "./rollouts.js";

/** @typedef {import("../types.js").Summary} Summary */

/** @type {import("../types.js").View} */
export function node({ summary, place }) {
  const id = place.names[0] ?? "";
  const node = Object.hasOwn(summary.nodes, id) ? summary.nodes[id] : undefined;
  if (!node) {
    return [h("h1", {}, id), h("p", {}, "No such node is known here. ", h("a", { href: to(["nodes"]) }, "All nodes"))];
  }
  const rows = [
    ["Status", status(summary, node)],
    ["Id", h("code", {}, id)],
    ["Site", h("span", {}, site(summary, node.cell), node.bridge && " (connects to other sites)")],
    ["Labels", node.labels],
    ["Has the data of", node.data?.join(", ")],
    ["Reached through", node.via && link(summary, node.via)],
    ["Round trip", node.rtt],
    ["Address", node.address && h("code", {}, node.address)],
    ["HTTP", node.http && h("code", {}, node.http)],
    ["Calls in progress", node.busy],
    ["Memory", node.memory],
    ["Disk", disk(node)],
    ["Version", node.version],
    ["Upgrade", summary.upgrade?.steps[id] && h("div", {}, progress(summary.upgrade.steps[id]))],
    ["Certificate", certificate(node)],
  ].filter(([, value]) => value !== undefined && value !== "");
  const away = Object.entries(node.sees ?? {});
  return [
    h("h1", {}, node.name),
    problems(summary, present(summary).filter((problem) => problem.node === id)),
    h("dl", { class: "facts" }, ...rows.flatMap(([name, value]) => [h("dt", {}, name), h("dd", {}, value)])),
    h("h2", {}, "Components"),
    runs(summary, place, id),
    ...traffic(summary, place, id),
    ...(away.length > 0
      ? [h("h2", {}, "Nodes that it does not reach directly"),
          table(place, "Nodes that it does not reach directly", ["Node", "Status from this node"], away, ([other, how]) => [link(summary, other), seen(how)])]
      : []),
    h("h2", {}, "Commands"),
    commands(summary, [
      ["Show how it was admitted", "app", "history", `admitted/${id}`],
      ["Revoke its key, for instance when the machine was stolen", "access", "revoke", id, "--reason", "stolen"],
    ]),
  ];
}

/**
 * @param {Summary} summary
 * @param {import("../types.js").Place} place
 * @param {string} id
 */
function runs(summary, place, id) {
  const all = Object.entries(summary.apps).flatMap(([app, { components }]) =>
    Object.entries(components)
      .filter(([, part]) => part.running.includes(id) || part.failing?.[id])
      .map(([name, part]) => ({ app, name, why: part.failing?.[id] })));
  if (all.length === 0) return h("p", {}, "Nothing.");
  return table(place, "Components", ["Component", "App", "Note"], all, ({ app, name, why }) =>
    [name, h("a", { href: to(["apps", app]) }, app), why && [h("span", { class: "bad" }, "fails"), folded("Error", why)]]);
}

/**
 * @param {Summary} summary
 * @param {import("../types.js").Place} place
 * @param {string} id
 */
function traffic(summary, place, id) {
  const all = calls(summary).filter(({ from, to }) => from === id || to === id);
  if (all.length === 0) return [];
  const rows = table(place, "Calls", ["From", "To", "Per second", "Calls", "Failed"], all, ({ from, to, rate, total, failed }) =>
    [nameOf(summary, from), nameOf(summary, to), count(rate ?? 0), count(total), count(failed ?? 0)]);
  return [h("h2", {}, "Calls"), rows];
}
