// One site. Its disks, stores and queues need questions over its line, so they are requested only while this page is open.

import { commands } from "../command.js";
import { h } from "../dom.js";
import { age, byName, count, counted, joined, minute, name as nodeName, node, notes, pending, size, unknown } from "../format.js";
import { badge } from "../health.js";
import { to } from "../routes.js";
import { table } from "../table.js";
import { address, certificate, disk, status } from "./nodes.js";
import { present, problems } from "./problems.js";
import { progress } from "./rollouts.js";
import { appsAt, backlog, roster, withRoster } from "./sites.js";
import { stores } from "./stores.js";
import { timeline } from "./timeline.js";

/** @typedef {import("../types.js").Context} Context */
/** @typedef {import("./sites.js").Site} Site */

/** Interval between two questions to the site's nodes, in seconds. */
const SECONDS = 30;

/** @type {import("../types.js").View} */
export function site(context) {
  const { summary, place } = context;
  const key = place.names[0] ?? "";
  const site = withRoster(context).find((site) => site.key === key);
  if (!site) {
    const known = roster(context);
    const text = known.value || known.error ? "No such site is known here. " : "Loading … ";
    return [h("h1", {}, key), h("p", {}, text, h("a", { href: to(["sites"]) }, "All sites"))];
  }

  const own = present(summary).filter((problem) => problem.site === key || site.machines.includes(problem.node ?? ""));
  const ask = (/** @type {string} */ topic, /** @type {number} */ seconds) =>
    context.ask(`site/${topic}?${new URLSearchParams({ key })}`, seconds);
  const section = (/** @type {string} */ title, /** @type {import("../dom.js").Child[]} */ parts) =>
    h("section", { "aria-label": title }, h("h2", {}, title), parts);
  const flag = key.includes("=") ? key : `cell=${key}`;
  return [
    h("h1", {}, site.name),
    h("p", {}, badge(site), h("span", { class: "quiet" }, contact(site))),
    problems(summary, own),
    section("Apps", apps(context, site)),
    section("Machines", machines(context, site, ask("machines", SECONDS))),
    key.includes("=") ? null : section("Values", values(context, site)),
    section("Stores", storesAt(context, ask("stores", SECONDS))),
    section("Backlog", queues(context, ask("messages", SECONDS))),
    section("Timeline", timeline(context, site, ask("audit", Infinity))),
    section("Commands", [commands(summary, [
      ...appsAt(summary, key).flatMap(([app]) => /** @type {[string, ...string[]][]} */ ([
        [`Show the state of ${app} there`, "status", app, "--site", flag],
        ["Show its logs", "logs", app, "--site", flag],
      ])),
      ["List the messages that wait", "message", "outbox", "--site", flag],
    ])]),
  ];
}

/** @param {Site} site */
function contact({ contact, since }) {
  const time = since === undefined ? "" : `${minute(since)} (${age(Date.now() - since)} ago)`;
  if (contact === "lost") return ` · ${time ? `last contact ${time}` : "no contact"}. This page shows what was known then.`;
  if (contact === "offline") return ` · ${time ? `its last bundle is from ${time}` : "it exchanges bundles"}. This page shows what was known then.`;
  return "";
}

/**
 * @param {Context} context
 * @param {Site} site
 */
function apps({ summary, place }, site) {
  const all = appsAt(summary, site.key);
  if (all.length === 0) return [h("p", {}, "No app is known to run there.")];
  return [table(place, "Apps", ["App", "State", "Version", "Update", "Messages waiting", "Parked", "Note"], all, ([name, app]) => [
    h("a", { href: to(["apps", name]) }, name),
    badge(app),
    app.version ?? "–",
    progress(summary.apps[name]?.update?.steps[site.key]),
    ...backlog(site, app.waiting, app.parked),
    notes(app.notes),
  ])];
}

/**
 * @param {Context} context
 * @param {Site} site
 * @param {import("../types.js").Answer} answer
 */
function machines({ summary, place }, site, answer) {
  const resources = /** @type {import("../types.js").SiteMachines} */ (answer.value ?? {});
  const all = site.machines.flatMap((id) => (summary.nodes[id] ? [{ id, ...summary.nodes[id], now: resources[id] }] : []));
  if (all.length === 0) return [h("p", {}, "No machine is known there.")];
  all.sort((a, b) => byName(a.name, b.name));
  const upgrade = summary.upgrade?.state === "done" ? undefined : summary.upgrade;
  return [table(place, "Machines", ["Machine", "Status", "Release", "Address", "Disk", "Memory", "Certificate"], all, (one) => [
    node(summary, one.id),
    status(summary, one),
    [one.version ?? unknown(), ...progress(upgrade?.steps[one.id])],
    address(one),
    typeof one.now?.disk_left_bytes === "number"
      ? h("span", { class: one.disk !== undefined && one.disk !== "ok" && "bad" }, `${size(one.now.disk_left_bytes)} free`)
      : disk(one),
    one.now ? size(one.now.memory_bytes) : (one.memory ?? unknown()),
    certificate(one),
  ])];
}

/**
 * Its values. Secrets are other records, which the dashboard can't request.
 * @param {Context} context
 * @param {Site} site
 */
function values(context, { key }) {
  const { summary, place } = context;
  const answer = roster(context);
  if (!answer.value) return [pending(answer)];
  const entry = answer.value.sites.find(({ id }) => id === key);
  if (entry && !entry.values) return [h("p", {}, unknown("only that site and the central ones have them"))];
  const all = Object.entries(entry?.values ?? {});
  if (all.length === 0) return [h("p", {}, "It has no values of its own.")];

  const behind = (/** @type {string} */ value) =>
    Object.keys(summary.apps).filter((app) => summary.apps[app]?.update?.steps[key]?.earlier_values?.includes(value));
  return [table(place, "Values", ["Name", "Value", "Note"], all, ([name, value]) =>
    [name, h("code", {}, value), behind(name).map((app) => h("p", {}, `${app} still runs with an earlier value`))])];
}

/**
 * @param {Context} context
 * @param {import("../types.js").Answer} answer
 */
function storesAt(context, answer) {
  if (!answer.value) return [pending(answer)];
  return [answer.value.length > 0 ? stores(context, answer.value, true) : h("p", {}, "No store has data there.")];
}

/**
 * The messages that its nodes hold, and those that wait for it elsewhere.
 * @param {Context} context
 * @param {import("../types.js").Answer} answer
 */
function queues({ summary, place }, answer) {
  if (!answer.value) return [pending(answer)];
  const { nodes, unanswered, spared } = /** @type {import("../types.js").SiteMessages} */ (answer.value);
  const all = Object.entries(nodes).flatMap(([id, { groups }]) => groups.map((group) => ({ ...group, id })));
  const busy = all.filter((group) => group.waiting + group.parked > 0);
  const heads = ["Group", "Held by", "Waiting", "Oldest", "Parked", "Note"];
  return [
    ...unanswered.map(({ node, why }) => h("div", {}, unknown(`the messages on ${nodeName(summary, node)}`), notes([{ text: "", error: why }]))),
    busy.length > 0
      ? table(place, "Queues", heads, busy, ({ group, site, id, waiting, oldest_millis: oldest, parked, problem }) => [
          joined([group, site], ":"),
          node(summary, id),
          count(waiting),
          oldest === null ? "–" : age(oldest),
          h("span", { class: parked > 0 && "bad" }, count(parked)),
          problem && notes([{ text: "the last delivery has failed", error: problem }]),
        ])
      : h("p", {}, unanswered.length + spared > 0 ? "No message waits on the machines that have answered." : "No message waits there, or for it."),
    spared > 0 && h("p", {}, unknown(`the messages for it on ${counted(spared, "machine")} at other sites, which this page does not ask`)),
  ];
}
