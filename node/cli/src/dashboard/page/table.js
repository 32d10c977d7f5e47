// Paginated tables: a thousand rows are drawn as fast as ten.

import { h } from "./dom.js";
import { change } from "./routes.js";

/** @typedef {import("./types.js").Place} Place */
/** @typedef {import("./dom.js").Child} Child */

const ROWS_PER_PAGE = 100;

/**
 * A paginated table. On a narrow screen each row is a block, with the headings beside its cells; the ARIA roles keep
 * it a table.
 * @template R
 * @param {Place} place
 * @param {string} caption
 * @param {string[]} heads
 * @param {R[]} rows
 * @param {(row: R) => (Child | Child[])[]} cells
 */
export function table(place, caption, heads, rows, cells) {
  const row = (/** @type {R} */ row) =>
    h("tr", { role: "row" }, ...cells(row).map((cell, at) => {
      const name = at === 0 ? "th" : "td";
      const role = at === 0 ? "rowheader" : "cell";
      return h(name, { role, scope: at === 0 && "row", "data-head": heads[at] }, h("div", {}, cell));
    }));
  const head = heads.map((head) => h("th", { role: "columnheader", scope: "col" }, head));
  return paged(place, caption, rows, (shown) =>
    h("table", { role: "table" },
      h("caption", {}, caption),
      h("thead", { role: "rowgroup" }, h("tr", { role: "row" }, ...head)),
      h("tbody", { role: "rowgroup" }, ...shown.map(row))));
}

/**
 * The page of `rows` that the address selects, with links to the others.
 * @template R
 * @param {Place} place
 * @param {string} caption
 * @param {R[]} rows
 * @param {(shown: R[]) => Node} draw
 */
export function paged(place, caption, rows, draw) {
  const pages = Math.max(1, Math.ceil(rows.length / ROWS_PER_PAGE));
  const page = Math.min(pages, Math.max(1, Number.parseInt(place.query.get("page") ?? "1", 10) || 1));
  const first = (page - 1) * ROWS_PER_PAGE;
  const shown = rows.slice(first, first + ROWS_PER_PAGE);
  return h("div", {},
    draw(shown),
    pages > 1 && pager(place, caption, page, pages, `${first + 1}–${first + shown.length} of ${rows.length}`));
}

/**
 * @param {Place} place
 * @param {string} caption
 * @param {number} page
 * @param {number} pages
 * @param {string} range
 */
function pager(place, caption, page, pages, range) {
  const step = (/** @type {number} */ to, /** @type {string} */ text) =>
    to >= 1 && to <= pages ? h("a", { href: change(place, { page: String(to) }) }, text) : h("span", {}, text);
  return h("nav", { class: "pager", "aria-label": `Pages of ${caption}` },
    step(page - 1, "Previous"), h("span", {}, range), step(page + 1, "Next"));
}

/**
 * A field that filters rows. Its text is kept in the address.
 * @param {Place} place
 * @param {string} label
 */
export function filter(place, label) {
  const value = place.query.get("filter") ?? "";
  return h("label", { class: "filter" }, label,
    h("input", { type: "search", "data-query": "filter", value, autocomplete: "off", spellcheck: "false" }));
}

/**
 * Whether one of these texts matches the filter.
 * @param {Place} place
 * @param {...(string | undefined)} texts
 */
export function fits(place, ...texts) {
  const wanted = (place.query.get("filter") ?? "").trim().toLowerCase();
  return wanted === "" || texts.some((text) => text?.toLowerCase().includes(wanted));
}
