// The sites, problems, machines and apps that match the words in the search box.

import { h } from "../dom.js";
import { count, siteName } from "../format.js";
import { look } from "../health.js";
import { change } from "../routes.js";
import { paged } from "../table.js";
import { appsTable } from "./apps.js";
import { nodesTable } from "./nodes.js";
import { item, present } from "./problems.js";
import { sitesTable, withRoster } from "./sites.js";

/** The number of matches of each kind that are shown, while several kinds have some. */
const MOST = 10;

/** @type {import("../types.js").View} */
export function search(context) {
  const { summary, place } = context;
  const text = place.query.get("q") ?? "";
  const words = plain(text).split(/\s+/).filter(Boolean);
  const heading = h("h1", {}, "Search");
  if (words.length === 0) return [heading, h("p", {}, "Type a part of a name, an id, a label, an address, a release or a problem.")];
  const matches = (/** @type {(string | undefined)[]} */ ...texts) => {
    const all = plain(texts.join("\n"));
    return words.every((word) => all.includes(word));
  };
  // A few letters occur in many of the random ids.
  const hasId = (/** @type {string} */ id) => text.trim().length >= 8 && id.includes(text.trim());

  const problems = present(summary).filter(({ id, text }) => matches(id, text));
  const sites = withRoster(context).filter((site) => matches(site.name, site.key, look(site).word));
  // Otherwise shop-9 could be hidden behind shop-90 to shop-99.
  const isExact = (/** @type {{name: string}} */ { name }) => Number(plain(name) === words.join(" "));
  sites.sort((a, b) => isExact(b) - isExact(a));
  const nodes = Object.entries(summary.nodes).filter(([id, node]) =>
    hasId(id) || matches(node.name, siteName(summary, node.cell), node.labels, node.address, node.version));
  const apps = Object.keys(summary.apps).filter((name) => matches(name, ...Object.keys(summary.apps[name]?.components ?? {})));

  /** @type {[string, number, (most: number) => Node][]} */
  const kinds = [
    ["Sites", sites.length, (most) => sitesTable(context, sites.slice(0, most))],
    ["Problems", problems.length, (most) => paged(place, "Problems", problems.slice(0, most), (shown) =>
      h("ul", { class: "problems" }, shown.map((problem) => item(summary, problem))))],
    ["Apps", apps.length, (most) => appsTable(context, apps.slice(0, most))],
    ["Machines", nodes.length, (most) => nodesTable(context, nodes.slice(0, most))],
  ];
  const only = place.query.get("only");
  const found = kinds.filter(([title, many]) => many > 0 && (!only || title === only));
  const most = found.length > 1 ? MOST : Infinity;
  const total = found.reduce((sum, [, many]) => sum + many, 0);
  return [
    heading,
    h("p", { class: "quiet", role: "status" }, total > 0 ? `${count(total)} found` : "Nothing matches."),
    ...found.map(([title, many, list]) => h("section", { "aria-label": title, "data-key": title },
      h("h2", {}, title),
      list(most),
      many > most && h("p", { class: "links" }, h("a", { href: change(place, { only: title }) }, `List all ${count(many)}`)))),
  ];
}

/**
 * Without capitals and accents, so that `munchen` finds München.
 * @param {string} text
 */
function plain(text) {
  return text.normalize("NFD").replace(/\p{M}/gu, "").toLowerCase();
}
