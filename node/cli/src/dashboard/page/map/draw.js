// The map: nodes in their cells, the lines between the cells, the calls, the partitions, and the homes of stores.

import { keep, s } from "../dom.js";
import { counted, name, seen } from "../format.js";
import { to } from "../routes.js";
import { layout } from "./layout.js";
import { box, cylinder, lines } from "./sites.js";

/** @typedef {import("../types.js").Summary} Summary */
/** @typedef {import("./layout.js").Point} Point */

/** Maximum number of lines drawn, busiest first, since more would overlap. The table beside the map lists all. */
const MOST_LINES = 50;

const RADIUS = 8;

/**
 * @param {Summary} summary
 * @param {number} width
 */
export function map(summary, width) {
  const at = layout(summary.nodes, summary.nodes[summary.here]?.cell ?? "", width);
  const radius = at.isLabelled ? RADIUS : RADIUS - 2;
  const regions = at.regions.map((region) => box(summary, region, at.regions.length === 1));
  const reach = cuts(summary).slice(0, MOST_LINES).map(({ from, to, seen }) => half(at.places, from, to, seen, radius));
  const calls = busiest(summary).map(({ from, to, rate }) => arc(at.places, from, to, rate, radius));
  const runs = parts(summary);
  const nodes = () => [...at.places].map(([id, place]) => point(summary, id, runs.get(id) ?? 0, place, at.isLabelled, radius));
  const height = Math.ceil(at.height) + 1;
  return s("svg", { class: at.isLabelled ? "map" : "map large", width, height, viewBox: `0 0 ${width} ${height}`, role: "group", "aria-label": "Map of the nodes" },
    s("defs", {}, arrow()), s("g", {}, ...lines(summary, at.regions)), s("g", {}, ...regions),
    s("g", {}, ...links(summary, at.places)), s("g", {}, ...reach), s("g", {}, ...calls),
    keep("map", [summary.nodes, summary.sites, width, JSON.stringify([...runs])], () => s("g", {}, ...nodes())));
}

/**
 * The number of components on each node.
 * @param {Summary} summary
 */
export function parts(summary) {
  /** @type {Map<string, number>} */
  const runs = new Map();
  const components = Object.values(summary.apps).flatMap((app) => Object.values(app.components));
  for (const id of components.flatMap((component) => component.running)) runs.set(id, (runs.get(id) ?? 0) + 1);
  return runs;
}

/**
 * The missing direct connections, as each side sees them.
 * @param {Summary} summary
 */
export function cuts(summary) {
  return Object.entries(summary.nodes).flatMap(([from, node]) =>
    Object.entries(node.sees ?? {}).filter(([to]) => summary.nodes[to]).map(([to, seen]) => ({ from, to, seen })));
}

/**
 * The calls from one node to another, the most frequent ones first.
 * @param {Summary} summary
 */
export function calls(summary) {
  const all = Object.entries(summary.calls).flatMap(([from, others]) =>
    Object.entries(others).filter(([to]) => summary.nodes[from] && summary.nodes[to])
      .map(([to, calls]) => ({ from, to, ...calls })));
  return all.sort((a, b) => (b.rate ?? 0) - (a.rate ?? 0) || b.total - a.total);
}

/** @param {Summary} summary */
function busiest(summary) {
  const all = calls(summary).filter(({ rate }) => rate).slice(0, MOST_LINES);
  // Sorted independently of the rates, so that no line is redrawn.
  return all.sort((a, b) => (a.from + a.to < b.from + b.to ? -1 : 1));
}

/**
 * Thin lines between all nodes of a small mesh that are connected.
 * @param {Summary} summary
 * @param {Map<string, Point>} places
 */
function links(summary, places) {
  const FEW = 10;
  const ids = Object.keys(summary.nodes).filter((id) => summary.nodes[id]?.seen !== "left").sort();
  if (ids.length > FEW) return [];
  const isLost = (/** @type {string} */ id) => ["unreachable", "suspect"].includes(summary.nodes[id]?.seen ?? "");
  const isCut = (/** @type {string} */ a, /** @type {string} */ b) => isLost(a) || isLost(b) ||
    summary.nodes[a]?.sees?.[b] || summary.nodes[b]?.sees?.[a] || summary.nodes[a]?.cell !== summary.nodes[b]?.cell;
  return ids.flatMap((a, at) => ids.slice(at + 1).filter((b) => !isCut(a, b)).map((b) => {
    const [one, other] = [places.get(a), places.get(b)];
    return s("line", { class: "link", "data-key": a + b, x1: one?.x, y1: one?.y, x2: other?.x, y2: other?.y });
  }));
}

/**
 * The half of a line on the side of the node that reports this state.
 * @param {Map<string, Point>} places
 * @param {string} from
 * @param {string} to
 * @param {string} seen
 * @param {number} radius
 */
function half(places, from, to, seen, radius) {
  const [a, b] = [places.get(from) ?? { x: 0, y: 0 }, places.get(to) ?? { x: 0, y: 0 }];
  const long = Math.hypot(b.x - a.x, b.y - a.y) || 1;
  const [x, y] = [(b.x - a.x) / long, (b.y - a.y) / long];
  const end = Math.max(radius, long / 2 - 4);
  const [x1, y1] = [a.x + x * (radius + 3), a.y + y * (radius + 3)];
  const [x2, y2] = [a.x + x * end, a.y + y * end];
  const isCut = seen === "unreachable" || seen === "suspect" || seen === "left";
  const line = s("line", { class: isCut ? "cut" : "detour", "data-key": from + to, x1, y1, x2, y2 });
  // A bar across the end, where the line breaks off.
  const bar = isCut && s("line", { class: "bar", x1: x2 - y * 6, y1: y2 + x * 6, x2: x2 + y * 6, y2: y2 - x * 6 });
  return s("g", { "data-key": from + to }, line, bar);
}

/**
 * @param {Map<string, Point>} places
 * @param {string} from
 * @param {string} to
 * @param {number | undefined} rate
 * @param {number} radius
 */
function arc(places, from, to, rate, radius) {
  const [a, b] = [places.get(from) ?? { x: 0, y: 0 }, places.get(to) ?? { x: 0, y: 0 }];
  const long = Math.hypot(b.x - a.x, b.y - a.y) || 1;
  const [x, y] = [(b.x - a.x) / long, (b.y - a.y) / long];
  // Each direction bends to its own right, so that both are visible.
  const bend = Math.min(40, long / 6);
  const middle = { x: (a.x + b.x) / 2 - y * bend, y: (a.y + b.y) / 2 + x * bend };
  const edge = radius + 5;
  const begin = toward(a, middle, edge);
  const end = toward(b, middle, edge + 3);
  const width = Math.min(5, 1 + Math.log10(1 + (rate ?? 0)));
  const d = `M${fixed(begin)} Q${fixed(middle)} ${fixed(end)}`;
  return s("path", { class: "calls", "data-key": from + to, d, "stroke-width": width.toFixed(1), "marker-end": "url(#arrow)" });
}

/**
 * @param {Point} from
 * @param {Point} to
 * @param {number} far
 */
function toward(from, to, far) {
  const long = Math.hypot(to.x - from.x, to.y - from.y) || 1;
  return { x: from.x + ((to.x - from.x) / long) * far, y: from.y + ((to.y - from.y) / long) * far };
}

/** @param {Point} point */
function fixed({ x, y }) {
  return `${x.toFixed(1)} ${y.toFixed(1)}`;
}

function arrow() {
  const size = { markerWidth: 7, markerHeight: 7, refX: 4, refY: 3.5 };
  return s("marker", { id: "arrow", orient: "auto", markerUnits: "userSpaceOnUse", ...size },
    s("path", { d: "M0 0 L7 3.5 L0 7 Z" }));
}

/**
 * @param {Summary} summary
 * @param {string} id
 * @param {number} runs
 * @param {Point} place
 * @param {boolean} isLabelled
 * @param {number} radius
 */
function point(summary, id, runs, { x, y, isUp }, isLabelled, radius) {
  const node = summary.nodes[id];
  const called = name(summary, id);
  const data = node?.data ? `, has the data of ${node.data.join(", ")}` : "";
  // A node of a cell without contact may be running well.
  const isSilent = summary.sites[node?.cell ?? ""]?.contact === "lost";
  const isAway = ["unreachable", "suspect", "left", "heard-of"].includes(node?.seen ?? "");
  const absence = isSilent ? "no contact" : node?.seen === "offline" ? "offline" : node?.seen === "left" ? "stopped" : node?.seen !== "heard-of" && isAway && "unreachable";
  const how = `${called}: ${absence || `${seen(node?.seen ?? "")}, runs ${counted(runs, "component")}`}${data}`;
  const kind = ["node", isAway && "away", isSilent && "silent", node?.seen === "here" && "here", runs === 0 && "idle"].filter(Boolean).join(" ");
  const [first, second] = isUp ? [y - radius - 22, y - radius - 9] : [y + radius + 18, y + radius + 32];
  return s("a", { class: kind, href: to(["nodes", id]), "aria-label": how, "data-key": id },
    s("title", {}, how),
    node?.seen === "here" && s("circle", { class: "ring", cx: x, cy: y, r: radius + 4 }),
    s("circle", { cx: x, cy: y, r: radius }),
    node?.data && cylinder(x + radius + (isLabelled ? 14 : 7), y),
    isLabelled && s("text", { x, y: first }, short(called.replace(` (${node?.cell})`, ""))),
    isLabelled && s("text", { class: "runs", x, y: second }, absence || (runs === 0 ? "runs none" : `runs ${runs}`)));
}

/** @param {string} name */
function short(name) {
  const LONGEST = 16;
  return name.length > LONGEST ? `${name.slice(0, LONGEST - 1)}…` : name;
}
