// A row for each site of some apps, as in `wattle status`: the troubled ones first.

import { h } from "../dom.js";
import { count, minute } from "../format.js";
import { badge, look } from "../health.js";
import { to } from "../routes.js";
import { filter, fits, table } from "../table.js";

/** @typedef {import("../types.js").SiteInfo} SiteInfo */
/** @typedef {{app: string, name: string, site: SiteInfo}} Row */

/** With more sites than this, there is no map, and the list has totals and a filter. */
export const FEW_SITES = 12;

const names = new Intl.Collator("en", { numeric: true });

/**
 * @param {import("../types.js").Context} context
 * @param {string[]} apps
 */
export function sites({ summary, place }, apps) {
  const all = apps.flatMap((app) =>
    Object.entries(summary.apps[app]?.health?.sites ?? {}).map(([name, site]) => ({ app, name, site })));
  if (!summary.sited || all.length === 0) return [];
  all.sort((a, b) => look(a.site).rank - look(b.site).rank || names.compare(a.name, b.name) || names.compare(a.app, b.app));
  const isLong = all.length > FEW_SITES;
  const shown = all.filter(({ app, name, site }) => !isLong || fits(place, name, app, look(site).word, ...(site.notes ?? [])));
  const here = summary.nodes[summary.here]?.cell;
  const heads = ["Site", ...(apps.length > 1 ? ["App"] : []), "State", "Version", "Last contact", "Messages waiting", "Parked", "Note"];
  const rows = table(place, "Sites", heads, shown, ({ app, name, site }) => [
    [name === "-" ? "no site yet" : name, name === here && h("span", { class: "quiet" }, " (here)")],
    ...(apps.length > 1 ? [h("a", { href: to(["apps", app]) }, app)] : []),
    badge(site),
    site.version ?? "–",
    ...contact(name, site),
    [isSilent(site) && h("p", {}, silence(site)), ...(site.notes ?? []).map((note) => h("p", {}, note))],
  ]);
  return [
    h("section", { class: "sites", "aria-label": "Sites" },
      h("h2", {}, "Sites"),
      isLong && h("div", { class: "totals" }, filter(place, "Filter"), ...totals(all)),
      shown.length > 0 ? rows : h("p", {}, "There is no such site.")),
  ];
}

/** @param {SiteInfo} site */
function isSilent(site) {
  return site.state === "no-contact" || site.state === "offline";
}

/**
 * The last contact, and the numbers of messages. Those of a silent site have probably grown since.
 * @param {string} name
 * @param {SiteInfo} site
 */
function contact(name, site) {
  const usual = (/** @type {string} */ text) => h("span", { class: "usual" }, text);
  const number = (/** @type {number | undefined} */ many, /** @type {string} */ kind) => {
    if (isSilent(site)) return many ? `was ${count(many)}` : usual("unknown");
    return many ? h("span", { class: kind }, count(many)) : usual("0");
  };
  const last = isSilent(site) ? (site.since ? minute(site.since) : "unknown") : usual(name === "-" || site.vacant ? "–" : "now");
  return [last, number(site.waiting, "waits"), number(site.parked, "bad")];
}

/** @param {SiteInfo} site */
function silence({ state, since, version }) {
  if (state === "offline") return `${since ? `last word at ${minute(since)}` : "offline"}${version ? `, runs version ${version}` : ""}`;
  const ran = version ? `, when it ran version ${version}` : "";
  return `${since ? `no contact since ${minute(since)}${ran}` : "no contact"}; it may still be serving`;
}

/**
 * The number of rows in each state.
 * @param {Row[]} rows
 */
function totals(rows) {
  /** @type {Map<string, {site: SiteInfo, many: number}>} */
  const states = new Map();
  for (const { site } of rows) states.set(look(site).word, { site, many: (states.get(look(site).word)?.many ?? 0) + 1 });
  return [...states].map(([word, { site, many }]) => badge(site, `${count(many)} ${word}`));
}
