// The events of one site, latest first.

import { h } from "../dom.js";
import { age, counted, folded, moment, name, unknown } from "../format.js";
import { details } from "./audit.js";
import { appsAt } from "./sites.js";

/** @typedef {import("../types.js").Context} Context */
/** @typedef {import("../types.js").Summary} Summary */
/** @typedef {{at: number, text: string, kind?: string, more?: string}} SiteEvent */

/** The number of entries of the audit log that are shown. More would bury the other events. */
const MOST_ENTRIES = 20;

const SECONDS = 30;

/**
 * @param {Context} context
 * @param {import("./sites.js").Site} site
 * @param {import("../types.js").Answer} audit the entries about the site
 */
export function timeline(context, site, audit) {
  const { summary } = context;
  const entries = /** @type {import("../types.js").AuditEntry[]} */ (audit.value?.entries ?? []);
  const events = [
    ...problems(summary, site.key),
    ...versions(context, site.key),
    ...upgrade(summary, site.machines),
    ...entries.slice(-MOST_ENTRIES).reverse().map((entry) => audited(summary, entry)),
  ].sort((a, b) => b.at - a.at);

  const line = (/** @type {SiteEvent} */ { at, text, kind, more }) =>
    h("li", {}, moment(at), more ? folded(text, more) : h("span", { class: kind }, text));
  const earlier = entries.length - MOST_ENTRIES;
  return [
    h("ol", { class: "timeline" }, events.map(line)),
    audit.error ? h("p", {}, unknown(audit.error)) : null,
    audit.value?.problem ? h("p", { class: "bad" }, audit.value.problem) : null,
    h("p", { class: "quiet" },
      `As ${name(summary, summary.here)} has seen it. It remembers the last occurrence of each problem for a day.`,
      earlier > 0 && ` Its audit log has ${counted(earlier, "earlier event")}.`),
  ];
}

/**
 * @param {Summary} summary
 * @param {string} key
 * @returns {SiteEvent[]}
 */
function problems(summary, key) {
  return Object.values(summary.problems).filter((problem) => problem.site === key).flatMap(({ text, start, end }) => [
    ...(end === undefined ? [] : [{ at: end, text: `Ended${start === undefined ? "" : ` after ${age(end - start)}`}: ${text}`, kind: "fine" }]),
    ...(start === undefined ? [] : [{ at: start, text: `Began: ${text}`, kind: "bad" }]),
  ]);
}

/**
 * Nodes don't record when a site has taken a version, so this is the time of its declaration.
 * @param {Context} context
 * @param {string} key
 * @returns {SiteEvent[]}
 */
function versions({ summary, ask }, key) {
  return appsAt(summary, key).flatMap(([app]) => {
    const all = /** @type {import("../types.js").Version[]} */ (ask(`v1/history/app/${app}`, SECONDS).value?.versions ?? []);
    return all.map(({ number, at_millis: at, by }) => ({ at, text: `Version ${number} of ${app} was declared`, more: `by ${by}` }));
  });
}

/**
 * @param {Summary} summary
 * @param {string[]} machines
 * @returns {SiteEvent[]}
 */
function upgrade({ upgrade }, machines) {
  if (upgrade?.declared === undefined || !machines.some((id) => upgrade.steps[id])) return [];
  return [{ at: upgrade.declared, text: `The upgrade to Wattle ${upgrade.release} was declared` }];
}

/**
 * @param {Summary} summary
 * @param {import("../types.js").AuditEntry} entry
 * @returns {SiteEvent}
 */
function audited(summary, entry) {
  const subject = String(entry["key"] ?? entry["node"] ?? entry["store"] ?? "");
  const words = subject.split("/").map((word) => (Object.hasOwn(summary.nodes, word) ? name(summary, word) : word));
  return { at: entry.at, text: `Audit log: ${entry.what} ${words.join("/")}`, more: details(entry) };
}
