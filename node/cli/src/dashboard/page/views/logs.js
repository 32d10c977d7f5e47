// The live logs of components.

import { follow } from "../api.js";
import { h } from "../dom.js";
import { moment, node } from "../format.js";
import { to } from "../routes.js";

/** @typedef {import("../types.js").Summary} Summary */
/** @typedef {import("../types.js").LogLine} LogLine */
/** @typedef {import("../types.js").Place} Place */

/** Maximum number of lines kept; the oldest are dropped. */
const MOST_LINES = 1000;

/** Maximum number of apps listed above the log; the list of apps has the rest. */
const MOST_CHOICES = 12;

/** Delay before reconnecting after the log ends, in milliseconds. */
const RETRY = 3000;

/** @type {import("../types.js").View} */
export function logs({ summary, place }) {
  const of = place.names[0];
  const apps = Object.keys(summary.apps).sort();
  const isLong = apps.length > MOST_CHOICES;
  const choices = [undefined, ...(isLong ? apps.filter((app) => app === of) : apps)].map((app) => {
    const text = app ?? "All on this node";
    return h("a", { href: to(app ? ["logs", app] : ["logs"]), "aria-current": app === of && "true" }, text);
  });
  return [
    h("h1", {}, of ? `Log of ${of}` : "Log"),
    h("nav", { class: "choices", "aria-label": "Log source" }, ...choices,
      isLong && h("a", { href: to(["apps"]) }, "Choose an app")),
    h("div", { class: "log", role: "log", "aria-live": "off", "aria-label": "Lines", tabindex: 0, "data-own": of ?? "", "data-key": `log/${of}` }),
  ];
}

/**
 * Fills the log view until it is stopped.
 * @param {HTMLElement} log
 * @param {Place} place
 * @param {() => Summary | undefined} summary
 * @returns {() => void} what stops it
 */
export function fill(log, place, summary) {
  const abort = new AbortController();
  const of = place.names[0];
  const path = of ? `logs/${encodeURIComponent(of)}` : "logs";
  /** @type {Node[]} */
  let waiting = [];
  const show = () => {
    // Don't scroll if the user has scrolled up.
    const isAtEnd = log.scrollHeight - log.scrollTop - log.clientHeight < 30;
    log.append(...waiting.slice(-MOST_LINES));
    waiting = [];
    while (log.childNodes.length > MOST_LINES) log.firstChild?.remove();
    if (isAtEnd) log.scrollTop = log.scrollHeight;
  };
  const add = (/** @type {Node} */ line) => {
    if (waiting.push(line) === 1) requestAnimationFrame(show);
    if (waiting.length > 2 * MOST_LINES) waiting = waiting.slice(-MOST_LINES);
  };
  const read = async () => {
    let isFirst = true;
    await follow(path, abort.signal, (value) => {
      // The stream starts with the last lines, some of which are already shown.
      if (isFirst) log.replaceChildren();
      isFirst = false;
      add(value.error ? note(value.error) : line(summary(), value));
    }).catch((error) => abort.signal.aborted || add(note(String(error.message))));
    if (!abort.signal.aborted) setTimeout(read, RETRY);
  };
  void read();
  return () => abort.abort();
}

/**
 * @param {Summary | undefined} summary
 * @param {LogLine} line
 */
function line(summary, { node: from, at, level, component, context, message }) {
  const isBad = level === "error" || level === "critical";
  return h("p", { class: isBad && "bad" },
    moment(at), " ", from && summary && node(summary, from), " ", h("b", {}, level), " ", h("span", { class: "quiet" }, component),
    " ", context && `[${context}] `, message);
}

/** @param {string} text */
function note(text) {
  return h("p", { class: "quiet" }, text);
}
