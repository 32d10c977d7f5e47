// One app: its components, where they run or why not, and how to change it.

import { commands } from "../command.js";
import { h } from "../dom.js";
import { atLeast, byName, folded, moment, name as nodeName, node, nodes, notes, pending, site, siteName } from "../format.js";
import { badge, look } from "../health.js";
import { to } from "../routes.js";
import { table } from "../table.js";
import { present, problems } from "./problems.js";
import { progress, rollout } from "./rollouts.js";
import { backlog } from "./sites.js";
import { stores } from "./stores.js";

/** @typedef {import("../types.js").Context} Context */
/** @typedef {import("../types.js").Summary} Summary */
/** @typedef {import("../types.js").ComponentInfo} ComponentInfo */

/** @type {import("../types.js").View} */
export function app(context) {
  const { summary, place } = context;
  const name = place.names[0] ?? "";
  const app = Object.hasOwn(summary.apps, name) ? summary.apps[name] : undefined;
  if (!app) {
    return [h("h1", {}, name), h("p", {}, "No such app is declared. ", h("a", { href: to(["apps"]) }, "All apps"))];
  }
  const [first] = Object.keys(app.components);
  const places = [
    ...(app.urls ?? []).map((url) => h("a", { href: url, rel: "noreferrer", target: "_blank" }, url)),
    ...(app.routes ?? []).map((route) => h("code", {}, route)),
  ];
  return [
    h("h1", {}, name),
    app.health ? h("p", {}, badge(app.health, `${name} ${app.health.summary}`)) : null,
    h("p", { class: "quiet" },
      ...(places.length > 0 ? ["Answers at ", ...places.flatMap((place, at) => [at > 0 && ", ", place]), " · "] : []),
      h("a", { href: to(["logs", name]) }, "View logs")),
    declared(context, name),
    problems(summary, present(summary).filter((problem) => problem.affects.includes(name))),
    ...notes(app.health?.notes),
    app.update ? rollout(summary, ["Update"], app.update) : null,
    app.update?.detail ? folded("Details of the update", app.update.detail) : null,
    ...sites(context, app),
    h("h2", {}, "Components"),
    table(place, "Components", ["Component", "Runs", "On", "Calls", "Failed", "Note"], Object.entries(app.components),
      ([name, part]) => component(summary, name, part)),
    ...providers(context, name),
    ...replicas(context, name),
    ...timers(context, name),
    ...links(context, name),
    ...versions(context, name),
    h("h2", {}, "Commands"),
    commands(summary, [
      ["Show its state at each site", "status", name],
      ["Explain why each node runs a component or not", "app", "why", `${name}/${first ?? ""}`],
      ["Show the changes of its declaration", "app", "history", `app/${name}`],
      ["Roll back to the last healthy version, after showing the changes", "app", "revert", name],
      ["Remove it; the data of its stores stays", "app", "rm", name],
    ]),
  ];
}

/**
 * Its state at each site, the troubled ones first.
 * @param {Context} context
 * @param {import("../types.js").AppInfo} app
 */
function sites({ summary, place }, { health, update }) {
  const all = Object.entries(health?.sites ?? {});
  if (Object.keys(summary.sites).length === 1) return all.flatMap(([, one]) => notes(one.notes));
  if (all.length === 0) return [];
  all.sort(([a, one], [b, other]) => look(one).rank - look(other).rank || byName(siteName(summary, a), siteName(summary, b)));
  const heads = ["Site", "State", "Version", "Update", "Messages waiting", "Parked", "Note"];
  const rows = table(place, "Sites", heads, all, ([key, one]) => [
    site(summary, key),
    badge(one),
    one.version ?? "–",
    progress(update?.steps[key]),
    ...backlog(summary.sites[key], one.waiting, one.parked),
    notes(one.notes),
  ]);
  return [h("h2", {}, "Sites"), rows];
}

/**
 * @param {Summary} summary
 * @param {string} name
 * @param {ComponentInfo} part
 */
function component(summary, name, part) {
  const { wanted, running, last, per } = part;
  const on = [part.on, per && `per ${per}`].filter(Boolean).join(", ");
  const failures = errors(summary, part.failing);
  return [
    h("span", { title: `${part.digest}, signed by ${part.publisher}` }, name),
    part.silent ? badge({ state: silence(summary) }) : h("span", { class: running.length < wanted && "bad" }, `${running.length} of ${wanted}`),
    [...nodes(summary, running), ...(on ? [h("span", { class: "quiet" }, ` (${on})`)] : [])],
    atLeast(part.calls, part.partial),
    h("span", { class: (part.failed ?? 0) > 0 && "bad" }, atLeast(part.failed, part.partial)),
    [
      ...(failures.length > 0 ? failures : part.why ? [folded("Too few replicas", part.why)] : []),
      ...(last ? [h("p", {}, "last failed at ", moment(last.at), ` on ${nodeName(summary, last.node)}`), folded("Error", last.why)] : []),
    ],
  ];
}

/**
 * The errors of the first few nodes.
 * @param {Summary} summary
 * @param {Record<string, string> | undefined} failing
 */
function errors(summary, failing) {
  const FEW = 4;
  const all = Object.entries(failing ?? {});
  const first = all.slice(0, FEW).map(([id, why]) => folded(`Fails on ${nodeName(summary, id)}`, why));
  return all.length > FEW ? [...first, h("p", {}, `and ${all.length - FEW} more`)] : first;
}

/**
 * @param {Context} context
 * @param {string} name
 */
function providers({ summary, place }, name) {
  const all = Object.entries(summary.apps[name]?.providers ?? {});
  if (all.length === 0) return [];
  const rows = table(place, "Providers", ["Provider", "Contract", "On", "Note"], all, ([name, { contract, home, on, per, failing }]) => [
    name,
    contract,
    per ? `one per ${per}` : home ? node(summary, home) : (on ?? "any node"),
    errors(summary, failing),
  ]);
  return [h("h2", {}, "Providers"), rows];
}

/**
 * The replicas of its shared stores. Those of a site are on its page, since listing them here would query every site.
 * @param {Context} context
 * @param {string} name
 */
function replicas(context, name) {
  const shared = Object.entries(context.summary.apps[name]?.providers ?? {}).filter(([, one]) => one.replicated && !one.per);
  if (shared.length === 0) return [];
  const answers = shared.map(([store]) => context.ask(`v1/stores?store=${name}/${store}`, SECONDS));
  const missing = answers.find((answer) => !answer.value);
  return [h("h2", {}, "Replicas"), missing ? pending(missing) : stores(context, answers.flatMap((answer) => answer.value), false)];
}

/**
 * @param {Context} context
 * @param {string} name
 */
function timers({ summary, place }, name) {
  const all = Object.entries(summary.apps[name]?.timers ?? {});
  if (all.length === 0) return [];
  const rows = table(place, "Timers", ["Timer", "Calls", "When", "Next", "Last"], all, ([name, timer]) => [
    name,
    timer.component,
    timer.schedule,
    timer.next === undefined ? "never again" : moment(timer.next),
    [timer.last ?? "–", timer.why && folded("Error", timer.why)],
  ]);
  return [h("h2", {}, "Timers"), rows];
}

const SECONDS = 10;

/**
 * The time and the signer of its declaration.
 * @param {Context} context
 * @param {string} name
 */
function declared({ summary, ask }, name) {
  const { value, error } = ask(`v1/history/app/${name}`, SECONDS);
  if (error) return h("p", { class: "bad" }, error);
  const change = value?.current;
  return change ? h("p", { class: "quiet" }, "Declared ", moment(change.at_millis), ` by ${writer(summary, change.by)}`) : null;
}

/**
 * Its versions, if the node keeps them.
 * @param {Context} context
 * @param {string} name
 */
function versions({ summary, place, ask }, name) {
  const all = /** @type {import("../types.js").Version[]} */ (ask(`v1/history/app/${name}`, SECONDS).value?.versions ?? []);
  if (all.length === 0) return [];
  const rows = table(place, "Versions", ["Version", "Declared", "By"], all, ({ number, is_current, at_millis, by }) =>
    [is_current ? `${number} (current)` : number, moment(at_millis), writer(summary, by)]);
  return [h("h2", {}, "Versions"), rows];
}

/**
 * The signer of a change: an operator by name, or a node by its id.
 * @param {Summary} summary
 * @param {string} by
 */
function writer(summary, by) {
  return Object.hasOwn(summary.nodes, by) ? nodeName(summary, by) : by;
}

/**
 * Its links.
 * @param {Context} context
 * @param {string} name
 */
function links({ summary, place, ask }, name) {
  const { value, error } = ask("v1/links", SECONDS);
  if (error) return [h("h2", {}, "Links"), h("p", { class: "bad" }, error)];
  const all = /** @type {any[]} */ (value?.links ?? []).filter((link) => link.from.startsWith(`${name}/`));
  if (all.length === 0) return [];
  const rows = table(place, "Links", ["From", "Import", "To", "Served by", "Note"], all, (link) => [
    link.from,
    link.contract,
    link.to,
    nodes(summary, link.served_by),
    link.instead_of ? `instead of ${link.instead_of}` : "",
  ]);
  return [h("h2", {}, "Links"), rows];
}

/**
 * The state of a part whose nodes can't be asked: offline, unless a cell has lost its contact.
 * @param {Summary} summary
 */
function silence(summary) {
  const contacts = Object.values(summary.sites).map((site) => site.contact);
  return contacts.includes("offline") && !contacts.includes("lost") ? "offline" : "no-contact";
}
