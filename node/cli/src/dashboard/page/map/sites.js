// The cells on the map, and the lines between the reporting node's cell and the others.

import { s } from "../dom.js";
import { minute, siteName } from "../format.js";
import { look } from "../health.js";
import { GUTTER, LINE } from "./layout.js";

/** @typedef {import("../types.js").Summary} Summary */
/** @typedef {import("./layout.js").Region} Region */

/**
 * The box of a cell, with its name and state.
 * @param {Summary} summary
 * @param {Region} region
 * @param {boolean} isOnly
 */
export function box(summary, { cell, x, y, width, height }, isOnly) {
  const frame = s("rect", { x: x + 0.5, y: y + 0.5, width: width - 1, height: height - 1, rx: 8 });
  if (isOnly) return s("g", { class: "cell" }, frame, s("text", { x: x + 12, y: y + 20 }, cell === "default" ? "" : `site ${siteName(summary, cell)}`));
  const { kind, sign, word } = look(summary.sites[cell] ?? { state: "idle" });
  return s("g", { class: `cell ${kind}`, "data-key": cell },
    frame,
    s("text", { class: "name", x: x + 12, y: y + 21 }, siteName(summary, cell)),
    s("text", { class: "word", x: x + width - 12, y: y + 21 }, `${sign} ${kind === "warning" ? "warning" : word}`));
}

/**
 * A line from the first region, which is the reporting node's, to each other one.
 * @param {Summary} summary
 * @param {Region[]} regions
 */
export function lines(summary, [own, ...others]) {
  if (!own || others.length === 0) return [];
  const drop = (/** @type {Region} */ region) => region.x + 24;
  // The trunk runs down the left edge, with a branch above each row of cells.
  const ends = new Map(others.map((region) => [region.y - LINE, drop(region)]));
  const left = GUTTER / 2;
  const branches = [...ends].map(([y, x]) => `M${left} ${y} H${x}`);
  const trunk = s("path", { class: "trunk", d: `M${left} ${own.y + own.height} V${Math.max(...ends.keys())} ${branches.join(" ")}` });
  return [trunk, ...others.map((region) => {
    const { contact, since } = summary.sites[region.cell] ?? {};
    const [x, top, middle] = [drop(region), region.y - LINE, region.y - LINE / 2];
    const isSilent = contact === "lost";
    const isOffline = contact === "offline";
    const usual = isOffline ? `offline${since ? `, last word at ${minute(since)}` : ""}` : contact === "connected" ? contact : "";
    const text = isSilent ? `no contact${since ? ` since ${minute(since)}` : ""}` : usual;
    const broken = `M${x} ${top} V${middle - 5} m-6 0 h12 M${x - 6} ${middle + 5} h12 m-6 0 V${region.y}`;
    return s("g", { class: isSilent ? "line silent" : "line", "data-key": region.cell },
      s("path", { d: isSilent || isOffline ? broken : `M${x} ${top} V${region.y}` }),
      s("text", { x: x + 12, y: middle + 4 }, text));
  })];
}

/**
 * The sign of a node that has the data of a store: a cylinder.
 * @param {number} x
 * @param {number} y
 */
export function cylinder(x, y) {
  const d = `M${x - 6} ${y - 5} a6 2.5 0 0 1 12 0 v10 a6 2.5 0 0 1 -12 0 z a6 2.5 0 0 0 12 0`;
  return s("path", { class: "data", d });
}
