// The positions of nodes in the map. A node keeps its position whatever happens to the others, so it is easy to find.

/** @typedef {import("../types.js").NodeInfo} NodeInfo */
/** @typedef {{x: number, y: number, isUp?: boolean}} Point a node whose name stands above it `isUp` */
/** @typedef {{cell: string, x: number, y: number, width: number, height: number}} Region */
/** @typedef {{regions: Region[], places: Map<string, Point>, width: number, height: number, isLabelled: boolean}} Layout */

/** @typedef {{cell: string, places: Map<string, Point>, width: number, height: number}} Cell */

/** Maximum number of nodes in a ring, where every line is visible. More are arranged in rows. */
const LARGEST_RING = 10;

/** With more nodes than this, names would overlap. */
const MOST_LABELS = 60;

/** The width that the name and the state of a cell need. */
const NARROWEST_SITE = 250;

const GAP = 16;
const HEAD = 30;

/** The length of the line above a cell, and the room for the trunk to the left of the cells. */
export const LINE = 32;
export const GUTTER = 24;

/** The slot in its cell that each node has had since the dashboard was opened. */
/** @type {Map<string, Map<string, number>>} */
const slots = new Map();

/**
 * The cell `own` has the first row to itself, and the others follow by name.
 * @param {Record<string, NodeInfo>} nodes
 * @param {string} own
 * @param {number} width
 * @returns {Layout}
 */
export function layout(nodes, own, width) {
  /** @type {Map<string, string[]>} */
  const cells = new Map();
  const isLabelled = Object.keys(nodes).length <= MOST_LABELS;
  for (const id of Object.keys(nodes).sort()) {
    const cell = nodes[id]?.cell ?? "";
    cells.set(cell, [...(cells.get(cell) ?? []), id]);
  }
  /** @type {Layout} */
  const all = { regions: [], places: new Map(), width, height: 0, isLabelled };
  /** @type {Cell[][]} */
  const rows = [];
  let used = Infinity;
  for (const cell of [...cells.keys()].sort((a, b) => Number(b === own) - Number(a === own) || (a < b ? -1 : 1))) {
    const next = cellOf(cell, cells.get(cell) ?? [], cell === own ? width : width - GUTTER, isLabelled, cells.size > 1);
    if (used + next.width > width - GUTTER) {
      rows.push([]);
      used = 0;
    }
    rows.at(-1)?.push(next);
    used += cell === own ? Infinity : next.width + GAP;
  }
  for (const row of rows) {
    const isFirst = row === rows[0];
    let x = isFirst ? 0 : GUTTER;
    if (!isFirst) all.height += LINE;
    // The cells of a row share the remaining width.
    const more = (width - x - row.reduce((sum, cell) => sum + cell.width + GAP, -GAP)) / row.length;
    const height = Math.max(...row.map((cell) => cell.height));
    for (const { cell, places, width, height: own } of row) {
      all.regions.push({ cell, x, y: all.height, width: width + more, height });
      const [right, down] = [x + more / 2, all.height + (height - own) / 2];
      for (const [id, place] of places) all.places.set(id, { ...place, x: right + place.x, y: down + place.y });
      x += width + more + GAP;
    }
    all.height += height + GAP;
  }
  all.height = Math.max(0, all.height - GAP);
  return all;
}

/**
 * @param {string} cell
 * @param {string[]} ids
 * @param {number} available
 * @param {boolean} isLabelled
 * @param {boolean} isSite whether there are other cells, for which it leaves room
 * @returns {Cell}
 */
function cellOf(cell, ids, available, isLabelled, isSite) {
  const taken = slotsOf(cell, ids);
  const count = Math.max(...taken.values()) + 1;
  const at = count <= LARGEST_RING ? ring(count, available, isSite) : rows(count, available, isLabelled);
  const width = Math.min(Math.max(at.width, isSite ? NARROWEST_SITE : 0), available);
  const centred = (/** @type {Point} */ point) => ({ ...point, x: point.x + Math.max(0, width - at.width) / 2 });
  const places = new Map([...taken].map(([id, slot]) => [id, centred(at.place(slot))]));
  return { cell, width, height: at.height, places };
}

/**
 * @param {string} cell
 * @param {string[]} ids
 */
function slotsOf(cell, ids) {
  const taken = slots.get(cell) ?? new Map();
  slots.set(cell, taken);
  for (const id of [...taken.keys()]) if (!ids.includes(id)) taken.delete(id);
  const used = new Set(taken.values());
  let free = 0;
  for (const id of ids.filter((id) => !taken.has(id))) {
    while (used.has(free)) free += 1;
    taken.set(id, free);
    used.add(free);
  }
  return taken;
}

/**
 * @param {number} count
 * @param {number} available
 * @param {boolean} isSmall
 */
function ring(count, available, isSmall) {
  const label = 130;
  // Two nodes are placed side by side.
  const high = count <= 2 ? 0 : (isSmall ? 8 : 44) + count * 9;
  const wide = count === 1 ? 0 : Math.min(count === 2 ? (isSmall ? 60 : 90) : high * (isSmall ? 2.6 : 1.7), (available - label) / 2);
  const begin = count === 2 ? Math.PI : -Math.PI / 2;
  // Names are outside the ring, where there are no lines.
  const above = count > 2 ? 40 : 20;
  const [width, height] = [2 * wide + label, HEAD + above + 2 * high + 60];
  const place = (/** @type {number} */ slot) => {
    const angle = begin + (slot * 2 * Math.PI) / count;
    const y = HEAD + above + high + high * Math.sin(angle);
    return { x: width / 2 + wide * Math.cos(angle), y, isUp: count > 2 && Math.sin(angle) < -0.01 };
  };
  return { place, width, height };
}

/**
 * Rows of which every other one is shifted, so that few lines lead through a node.
 * @param {number} count
 * @param {number} available
 * @param {boolean} isLabelled
 */
function rows(count, available, isLabelled) {
  const [across, down] = isLabelled ? [104, 66] : [30, 28];
  const columns = Math.max(2, Math.min(Math.ceil(Math.sqrt(count * 2.5)), Math.floor((available - 24) / across - 0.5)));
  const place = (/** @type {number} */ slot) => {
    const [row, column] = [Math.floor(slot / columns), slot % columns];
    return { x: 12 + across * (column + 0.5 + (row % 2) / 2), y: HEAD + 20 + down * row };
  };
  const height = HEAD + 20 + down * (Math.ceil(count / columns) - 1) + (isLabelled ? 50 : 24);
  return { place, width: 24 + across * (columns + 0.5), height };
}
