// The problems that the node reports: worst first, each once, and many of one kind as one group.

import { advice } from "../command.js";
import { h } from "../dom.js";
import { age, byName, count, joined, minute, node, site, siteName } from "../format.js";
import { badge } from "../health.js";
import { to } from "../routes.js";

/** @typedef {import("../types.js").Summary} Summary */
/** @typedef {import("../types.js").Problem & {id: string}} Problem */

/** The number of problems of one kind from which on they are a group. */
const SMALLEST_GROUP = 4;

/** The time within which problems begin together, in milliseconds. */
const TOGETHER = 120_000;

/** The number of sites that a group names. */
const MOST_NAMED = 5;

/**
 * The problems that have not ended, worst first.
 * @param {Summary} summary
 * @returns {Problem[]}
 */
export function present(summary) {
  const all = Object.entries(summary.problems).map(([id, problem]) => ({ id, ...problem }));
  return all.filter((problem) => problem.end === undefined).sort((a, b) => rank(a) - rank(b) || byName(a.id, b.id));
}

/**
 * A list of problems.
 * @param {Summary} summary
 * @param {Problem[]} all
 */
export function problems(summary, all) {
  /** @type {Map<string, Problem[]>} */
  const kinds = new Map();
  for (const problem of all) {
    const key = [rank(problem), problem.kind, problem.app].join();
    const alike = kinds.get(key) ?? [];
    kinds.set(key, alike);
    alike.push(problem);
  }
  const items = [...kinds].flatMap(([key, [first, ...others]]) => {
    if (!first) return [];
    const isGroup = others.length + 1 >= SMALLEST_GROUP;
    return isGroup ? [group(summary, key, first, others)] : [first, ...others].map((one) => item(summary, one));
  });
  return items.length > 0 ? h("ul", { class: "problems", "aria-label": "Problems" }, items) : null;
}

/**
 * One problem, for a list.
 * @param {Summary} summary
 * @param {Problem} problem
 */
export function item(summary, problem) {
  const { id, text, start, app, silenced_until: silenced } = problem;
  const links = [
    problem.site !== undefined && Object.keys(summary.sites).length > 1 && site(summary, problem.site),
    problem.node && node(summary, problem.node),
    app && h("a", { href: to(["apps", app]) }, app),
  ];
  return frame(problem, id,
    h("p", { class: "sentence" }, text),
    h("p", { class: "quiet" }, joined([
      start !== undefined && `since ${minute(start)} (${age(Date.now() - start)})`,
      problem.last_news && "the last news from there",
      silenced !== undefined && `silenced until ${minute(silenced)}`,
      h("code", {}, id),
    ], " · ")),
    h("p", {}, advice(summary, problem.advice)),
    h("p", { class: "links" }, links));
}

/**
 * @param {Summary} summary
 * @param {string} key
 * @param {Problem} first
 * @param {Problem[]} others
 */
function group(summary, key, first, others) {
  const all = [first, ...others];
  const starts = all.flatMap((problem) => problem.start ?? []);
  const [earliest, latest] = [minute(Math.min(...starts)), minute(Math.max(...starts))];
  const isTogether = starts.length === all.length && Math.max(...starts) - Math.min(...starts) <= TOGETHER;
  const sites = [...new Set(all.flatMap((problem) => problem.site ?? []))];
  sites.sort((a, b) => byName(siteName(summary, a), siteName(summary, b)));
  const search = to(["search"], { q: first.app ? `${first.kind}/${first.app}/` : `${first.kind}/` });
  return frame(first, key,
    h("p", { class: "sentence" }, first.text, h("span", { class: "many" }, ` and ${count(others.length)} more like it`)),
    h("p", { class: "quiet" }, joined([
      starts.length > 0 && (earliest === latest ? `all since ${earliest}` : `the first since ${earliest}, the last since ${latest}`),
      first.last_news && "the last news from there",
      h("code", {}, first.kind),
    ], " · ")),
    h("p", {}, isTogether && "They began together, so look for a shared cause first."),
    h("p", {}, advice(summary, first.advice)),
    h("p", { class: "links" },
      sites.slice(0, MOST_NAMED).map((key) => site(summary, key)),
      h("a", { href: search }, `List all ${count(all.length)}`)));
}

/**
 * @param {Problem} problem
 * @param {string} key
 * @param {...Node} lines
 */
function frame(problem, key, ...lines) {
  const { state, word } = severity(problem);
  return h("li", { "data-key": key, "data-severity": state }, badge({ state }, word), h("div", {}, lines));
}

/** @param {Problem} problem */
function severity({ kind, critical, last_news: isLastNews, silenced_until: silenced }) {
  if (silenced !== undefined) return { rank: 3, state: "silenced", word: "silenced" };
  // A site without contact may be serving, so known failures come first.
  if (kind === "site-silent") return { rank: 1, state: "no-contact", word: "no contact" };
  if (critical || isLastNews) return { rank: 0, state: "critical", word: critical ? "critical" : "failing" };
  return { rank: 2, state: "warning", word: "warning" };
}

/** @param {Problem} problem */
function rank(problem) {
  return severity(problem).rank;
}
