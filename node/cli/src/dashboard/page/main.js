// Redraws the dashboard when the mesh, the address or the window changes, at most once per frame.

import { Refused, ask, begin, follow } from "./api.js";
import { copy } from "./command.js";
import { h, update } from "./dom.js";
import { merge } from "./merge.js";
import { change, read, to } from "./routes.js";
import * as theme from "./theme.js";
import { app } from "./views/app.js";
import { apps } from "./views/apps.js";
import { audit } from "./views/audit.js";
import { fill, logs } from "./views/logs.js";
import { messages } from "./views/messages.js";
import { node } from "./views/node.js";
import { nodes } from "./views/nodes.js";
import { overview } from "./views/overview.js";
import { search } from "./views/search.js";
import { site } from "./views/site.js";
import { sites } from "./views/sites.js";

/** @typedef {import("./types.js").Summary} Summary */
/** @typedef {import("./types.js").Answer} Answer */
/** @typedef {import("./types.js").View} View */

/** Delay before the stream of changes is reopened, in milliseconds. */
const RETRY = 2000;

/** Interval between two drawings while nothing changes, in milliseconds. It keeps the ages of problems current. */
const AGES = 10_000;

/** The width in pixels to assume for a tab that loads in the background and has none yet. */
const NARROWEST = 280;

/** The views that an address can name, with the title of each list and of its detail view, if it has one. */
/** @type {Record<string, {title: string, all: View, one?: View}>} */
const VIEWS = {
  "": { title: "Overview", all: overview },
  sites: { title: "Sites", all: sites, one: site },
  apps: { title: "Apps", all: apps, one: app },
  nodes: { title: "Nodes", all: nodes, one: node },
  logs: { title: "Logs", all: logs, one: logs },
  messages: { title: "Messages", all: messages },
  audit: { title: "Audit", all: audit },
  search: { title: "Search", all: search },
};

const header = element("header");
const main = element("main");
const notice = element("notice");

/** @type {Summary | undefined} */
let summary;
/** @type {string | undefined} */
let problem;
/** @type {Map<string, Answer & {at: number, every: number}>} */
let answers = new Map();
/** Cancels the queries of the current view. Those about a silent site would otherwise occupy all connections. */
let queries = new AbortController();
let isDue = false;
/** The place that was drawn last, without its query. */
let drawn = "";
let stopLog = () => {};

/** @param {string} id */
function element(id) {
  const found = document.getElementById(id);
  if (!found) throw new Error(`the dashboard has no element ${id}`);
  return found;
}

function draw() {
  isDue = false;
  const place = read(location.hash);
  const found = Object.hasOwn(VIEWS, place.view) ? VIEWS[place.view] : undefined;
  const said = problem ?? summary?.stale;
  if (notice.textContent !== (said ?? "")) notice.textContent = said ?? "";
  notice.hidden = !said;
  update(header, top(place));
  // Until the node's first response, there is only the error to show.
  if (!summary || !("nodes" in summary)) return;
  const view = (place.names.length > 0 ? found?.one : found?.all) ?? missing;
  const path = to([place.view, ...place.names]);
  const isNew = path !== drawn;
  if (isNew) {
    queries.abort();
    queries = new AbortController();
    answers = new Map();
  }
  const width = Math.max(NARROWEST, Math.floor(main.getBoundingClientRect().width));
  const children = view({ summary, place, width, ask: answer, isStale: Boolean(said) });
  main.classList.toggle("stale", Boolean(said));
  update(main, children.filter((child) => child !== null));
  document.title = [place.names.at(-1), found?.title ?? "Nothing here", "Wattle"].filter(Boolean).join(" · ");
  if (isNew) enter(place);
  drawn = path;
}

/**
 * Runs once when the user navigates to another view.
 * @param {import("./types.js").Place} place
 */
function enter(place) {
  readLog(place);
  // Not for the first view, where the browser already starts at the top.
  if (drawn === "") return;
  scrollTo(0, 0);
  // The search box keeps the focus while its results appear.
  if (place.view === "search") return;
  main.focus({ preventScroll: true });
  // The box can only be emptied now that it has lost the focus.
  due();
}

/**
 * Follows the log that the dashboard shows, if any.
 * @param {import("./types.js").Place} place
 */
function readLog(place) {
  const log = main.querySelector("[data-own]");
  stopLog();
  stopLog = log instanceof HTMLElement ? fill(log, place, () => summary) : () => {};
}

/** @type {View} */
function missing() {
  return [h("h1", {}, "Nothing here"), h("p", {}, h("a", { href: "#/" }, "Back to the overview"))];
}

/** @param {import("./types.js").Place} place */
function top({ view, query }) {
  const links = Object.entries(VIEWS).filter(([name]) => name !== "search").map(([name, { title }]) =>
    h("a", { href: to([name]), "aria-current": name === view && "page" }, title));
  const now = theme.current();
  return [
    h("a", { class: "brand", href: "#/", "aria-label": "Wattle" }, "wattle"),
    h("nav", { "aria-label": "Pages" }, ...links),
    h("input", {
      id: "search", type: "search", value: query.get("q") ?? "", placeholder: "Search", autocomplete: "off", spellcheck: "false",
      "aria-label": "Search sites, machines, apps and problems", "aria-keyshortcuts": "/",
    }),
    h("button", { type: "button", "data-colours": true, "aria-label": `Colours: ${now}` }, `Colours: ${now}`),
  ];
}

function due() {
  if (isDue) return;
  isDue = true;
  requestAnimationFrame(draw);
}

/**
 * The node's response to a query. It is requested when a view needs it, and refreshed while it does.
 * @param {string} path
 * @param {number} [seconds]
 * @returns {Answer}
 */
function answer(path, seconds = Infinity) {
  const known = answers.get(path);
  if (known) return known;
  /** @type {Answer & {at: number, every: number}} */
  const asked = { at: Date.now(), every: seconds * 1000 };
  answers.set(path, asked);
  void load(path, asked);
  return asked;
}

/**
 * @param {string} path
 * @param {Answer & {at: number, every: number}} asked
 */
async function load(path, asked) {
  const found = await ask(path, queries.signal).then((value) => ({ value }), (error) => ({ error: String(error.message) }));
  // The user may have navigated away by now.
  if (answers.get(path) !== asked) return;
  const next = { ...found, at: Date.now(), every: asked.every };
  answers.set(path, next);
  due();
}

/** Repeats the queries that a view wants to keep current. */
function refresh() {
  if (document.hidden) return;
  for (const [path, asked] of answers) {
    const isAnswered = "value" in asked || "error" in asked;
    if (isAnswered && Date.now() - asked.at >= asked.every) {
      asked.at = Date.now();
      void load(path, asked);
    }
  }
}

/** Follows the mesh while the tab is visible. Browsers share a few connections per server among all tabs. */
async function watch() {
  for (;;) {
    const abort = new AbortController();
    const hide = () => document.hidden && abort.abort();
    document.addEventListener("visibilitychange", hide);
    try {
      /** @type {unknown} */
      let whole;
      await follow("summary", abort.signal, (patch) => {
        whole = merge(whole, patch);
        summary = /** @type {Summary} */ (whole);
        problem = undefined;
        due();
      });
      problem = "wattle ui has ended; this is the last known state of the mesh.";
    } catch (error) {
      if (error instanceof Refused && error.status === 401) return lost(error.message);
      problem = `${abort.signal.aborted ? "Reconnecting" : "wattle ui is not responding"}; this is the last known state of the mesh.`;
    }
    document.removeEventListener("visibilitychange", hide);
    due();
    await (document.hidden ? seen() : new Promise((resolve) => setTimeout(resolve, RETRY)));
  }
}

/** Waits until the tab is visible. */
function seen() {
  return new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
}

/** @param {string} why */
function lost(why) {
  problem = why;
  due();
}

document.addEventListener("click", (event) => {
  const target = event.target instanceof Element ? event.target.closest("button, a.skip") : null;
  if (!(target instanceof HTMLElement)) return;
  if (target.matches(".skip")) {
    // The address determines the current view.
    event.preventDefault();
    main.focus();
  } else if (target.hasAttribute("data-copy")) void copy(target);
  else if (target.hasAttribute("data-colours")) {
    theme.next();
    due();
  }
});
document.addEventListener("input", ({ target }) => {
  if (!(target instanceof HTMLInputElement)) return;
  const place = read(location.hash);
  const name = target.dataset["query"];
  if (name) return location.replace(change(place, { [name]: target.value, page: "" }));
  // A whole search is one step in the browser's history.
  const results = to(["search"], { q: target.value });
  return place.view === "search" ? location.replace(results) : location.assign(results);
});
document.addEventListener("keydown", (event) => {
  const box = element("search");
  if (event.key === "Enter" && event.target === box) {
    // Fast typing gets ahead of the frames, and the next one would remove a link of the previous view.
    draw();
    main.querySelector("a")?.focus();
  } else if (event.key === "/" && !(event.target instanceof HTMLInputElement)) box.focus();
  else return;
  event.preventDefault();
});
document.addEventListener("visibilitychange", () => (document.hidden ? stopLog() : readLog(read(location.hash))));
document.addEventListener("toggle", due, { capture: true });
addEventListener("hashchange", due);
addEventListener("resize", due);
setInterval(refresh, 1000);
setInterval(due, AGES);

theme.apply();
draw();
begin().then(watch, (error) => lost(String(error.message)));
