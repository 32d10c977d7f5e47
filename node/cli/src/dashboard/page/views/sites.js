// All sites, the troubled ones first.

import { h } from "../dom.js";
import { byName, count, joined, minute, site as link } from "../format.js";
import { badge, look } from "../health.js";
import { to } from "../routes.js";
import { table } from "../table.js";

/** @typedef {import("../types.js").Context} Context */
/** @typedef {import("../types.js").Summary} Summary */
/** @typedef {import("../types.js").SiteInfo & {key: string}} Site */

/** Interval between two requests for the roster, in seconds. */
const ROSTER_SECONDS = 30;

/** @type {import("../types.js").View} */
export function sites(context) {
  const all = withRoster(context);
  const state = context.place.query.get("state");
  const shown = all.filter((site) => !state || site.state === state);
  return [
    h("h1", {}, "Sites"),
    totals(all, state ?? ""),
    shown.length > 0 ? sitesTable(context, shown) : h("p", {}, "No site is in this state."),
  ];
}

/**
 * The sites that have a machine or an app, worst first.
 * @param {Summary} summary
 * @returns {Site[]}
 */
export function inOrder(summary) {
  return Object.entries(summary.sites).map(([key, site]) => ({ key, ...site })).sort(worstFirst);
}

/**
 * The same, and the planned and closed sites, which only the roster has.
 * @param {Context} context
 * @returns {Site[]}
 */
export function withRoster(context) {
  const others = (roster(context).value?.sites ?? []).filter(({ id }) => !Object.hasOwn(context.summary.sites, id));
  const site = (/** @type {import("../types.js").RosterSite} */ { id, name, state, members }) =>
    ({ key: id, name, state: members.length > 0 ? "unseen" : state === "open" ? "vacant" : state, contact: "unexpected", machines: [] });
  return [...inOrder(context.summary), ...others.map(site)].sort(worstFirst);
}

/**
 * @param {Context} context
 * @returns {{value?: {sites: import("../types.js").RosterSite[]}, error?: string}}
 */
export function roster({ ask }) {
  return ask("v1/sites", ROSTER_SECONDS);
}

/**
 * The number of sites in each state, as links to their lists.
 * @param {Site[]} all
 * @param {string} [selected] the state whose list is shown
 */
export function totals(all, selected) {
  /** @type {Map<string, number>} */
  const states = new Map();
  for (const { state } of all) states.set(state, (states.get(state) ?? 0) + 1);
  const choice = (/** @type {string} */ state, /** @type {Node | string} */ text) =>
    h("a", { href: to(["sites"], { state }), "aria-current": state === selected && "true" }, text);
  return h("nav", { class: "choices", "aria-label": "Sites by state" },
    [...states].map(([state, many]) => choice(state, badge({ state }, `${count(many)} ${look({ state }).word}`))),
    choice("", `All ${count(all.length)}`));
}

/**
 * @param {Context} context
 * @param {Site[]} rows
 */
export function sitesTable({ summary, place }, rows) {
  const here = summary.nodes[summary.here]?.cell;
  const heads = ["Site", "State", "Last contact", "Apps", "Machines", "Messages waiting", "Parked"];
  return h("div", { class: "sites" }, table(place, "Sites", heads, rows, (site) => {
    const apps = appsAt(summary, site.key);
    const sum = (/** @type {"waiting" | "parked"} */ what) => apps.reduce((sum, [, app]) => sum + app[what], 0);
    return [
      [link(summary, site.key, site.name), site.key === here && h("span", { class: "quiet" }, " (here)")],
      badge(site),
      lastContact(site),
      apps.length > 0 ? joined(apps.map(([name, { version }]) => (version ? `${name} (version ${version})` : name)), ", ") : usual("–"),
      machines(summary, site),
      ...backlog(site, sum("waiting"), sum("parked")),
    ];
  }));
}

/**
 * The apps at a site, by name.
 * @param {Summary} summary
 * @param {string} key
 * @returns {[string, import("../types.js").AppAtSite][]}
 */
export function appsAt(summary, key) {
  return Object.entries(summary.apps).flatMap(([name, { health }]) => {
    const app = health && Object.hasOwn(health.sites, key) ? health.sites[key] : undefined;
    return app ? [[name, app]] : [];
  });
}

/**
 * The numbers of waiting and parked messages. Those of a silent site have probably grown since.
 * @param {{contact: string} | undefined} site
 * @param {number} waiting
 * @param {number} parked
 */
export function backlog(site, waiting, parked) {
  const number = (/** @type {number} */ many, /** @type {string} */ kind) => {
    if (site && site.contact !== "connected") return many > 0 ? `was ${count(many)}` : usual("unknown");
    return many > 0 ? h("span", { class: kind }, count(many)) : usual("0");
  };
  return [number(waiting, "waits"), number(parked, "bad")];
}

/** @param {Site} site */
function lastContact({ contact, since }) {
  if (contact === "connected") return usual("now");
  if (contact === "unexpected") return usual("–");
  return `${since === undefined ? "unknown" : minute(since)}${contact === "offline" ? ", by bundle" : ""}`;
}

/**
 * @param {Summary} summary
 * @param {Site} site
 */
function machines(summary, { contact, machines }) {
  const down = machines.filter((id) => ["unreachable", "suspect", "left"].includes(summary.nodes[id]?.seen ?? "")).length;
  if (contact !== "connected" || down === 0) return usual(machines.length > 0 ? count(machines.length) : "–");
  return h("span", { class: "bad" }, `${machines.length - down} of ${machines.length} up`);
}

/**
 * A value that needs no attention. A phone leaves it out.
 * @param {string} text
 */
function usual(text) {
  return h("span", { class: "usual" }, text);
}

/**
 * @param {Site} a
 * @param {Site} b
 */
function worstFirst(a, b) {
  return look(a).rank - look(b).rank || byName(a.name, b.name);
}
