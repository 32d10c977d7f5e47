// Stores, with their replicas and the times to which they can be restored.

import { h } from "../dom.js";
import { count, folded, joined, moment, name, node, nodes, unknown } from "../format.js";
import { badge } from "../health.js";
import { table } from "../table.js";

/** @typedef {import("../types.js").Summary} Summary */
/** @typedef {import("../types.js").Store} Store */

/** Maximum number of replicas that are listed for one store. */
const MOST_REPLICAS = 8;

/**
 * @param {import("../types.js").Context} context
 * @param {Store[]} all
 * @param {boolean} hasHistories whether they were requested
 */
export function stores({ summary, place, isStale }, all, hasHistories) {
  const heads = ["Store", "Quorum", "Data on", ...(hasHistories ? ["Restorable"] : []), "Note"];
  return table(place, "Stores", heads, all, (store) => [
    store.store,
    quorum(store, isStale),
    store.replication ? replicas(summary, store.replication) : nodes(summary, store.homes),
    ...(hasHistories ? [restorable(summary, store)] : []),
    store.problem && folded("Details", store.problem.replaceAll("`", "")),
  ]);
}

/**
 * @param {Store} store
 * @param {boolean} isStale
 */
function quorum({ replication, problem }, isStale) {
  if (!replication) return "not replicated";
  // Replicas that can't be asked may well have a quorum among themselves.
  if (isStale || !replication.members.some((member) => member.reachable && member.role !== "tiebreaker")) return unknown();
  return badge({ state: replication.quorum ? "serving" : "failing", attention: Boolean(problem) }, replication.quorum ? "yes" : "no");
}

/**
 * @param {Summary} summary
 * @param {NonNullable<Store["replication"]>} replication
 */
function replicas(summary, { members }) {
  const more = members.length - MOST_REPLICAS;
  return [
    ...members.slice(0, MOST_REPLICAS).map(({ node: id, role, reachable, lag }) =>
      h("p", {}, node(summary, id), reachable ? ` ${role}` : " unreachable", reachable && lag ? `, ${count(lag)} behind` : null)),
    more > 0 && h("p", {}, `and ${count(more)} more`),
  ];
}

/**
 * @param {Summary} summary
 * @param {Store} store
 */
function restorable(summary, { history }) {
  if (!history) return "no history is kept";
  const kept = history.rows.map(({ node: id, periods, verified_ms: verified, problem }) => {
    const ranges = periods.map(({ from_ms: from, to_ms: to }) => h("span", {}, "from ", moment(from), " to ", moment(to)));
    return h("div", {},
      h("p", {}, ranges.length > 0 ? joined(ranges, h("strong", { class: "bad" }, ", then a gap, and ")) : "not complete yet"),
      h("p", { class: "quiet" }, `on ${name(summary, id)}; `, verified === null ? "no trial restore yet" : ["trial restore passed ", moment(verified)]),
      problem && folded("Problem", problem));
  });
  const silent = Object.entries(history.failed).map(([id, why]) => h("div", {}, unknown(`the history on ${name(summary, id)}`), folded("Error", why)));
  return kept.length + silent.length > 0 ? [...kept, ...silent] : "no node has its history yet";
}
