// The pages. `html` escapes every value, so what users type stays text.

import { html } from "hono/html";
import type { alarms, escalations, latest, recipes } from "./db.ts";

type Html = ReturnType<typeof html>;

interface Overview {
  user: string;
  latest: (typeof latest.$inferSelect)[];
  alarms: (typeof alarms.$inferSelect)[];
  recipe: typeof recipes.$inferSelect | undefined;
  escalations: (typeof escalations.$inferSelect)[];
  plants: string[];
}

function page(body: Html): Html {
  return html`<!doctype html>
    <html lang="en">
      <meta name="viewport" content="width=device-width" />
      <title>Factory</title>
      ${body}
    </html>`;
}

export function loginPage(problem = ""): Html {
  return page(html`<form method="post" action="/login">
    <p role="alert">${problem}</p>
    <label>Name <input name="name" autocomplete="username" required /></label>
    <label>Password <input name="password" type="password" autocomplete="current-password" required /></label>
    <button>Log in</button>
  </form>`);
}

export function overviewPage(overview: Overview): Html {
  const isOffice = overview.plants.length > 0;
  // A new plant has no reading yet, and its tablets must still get the first one.
  const isPlant = overview.latest.length > 0 || !isOffice;
  return page(html`<p>Logged in as ${overview.user}</p>
    ${isPlant && plantSection(overview)} ${isOffice && officeSection(overview)}`);
}

function plantSection({ latest, alarms, recipe }: Overview): Html {
  return html`<h1>Temperatures</h1>
    <p id="connection" role="status">Connecting</p>
    <section id="plant">
      ${latest.map(({ sensor, celsius }) => html`<p>${sensor}: <output id="sensor-${sensor}">${celsius}</output> °C</p>`)}
      ${recipe && html`<p>Recipe: ${recipe.name} at ${recipe.celsius} °C</p>`}
      ${alarms.map(({ id, sensor, celsius }) => html`<form method="post" action="/acknowledge">
        Alarm: ${sensor} has reached ${celsius} °C <button name="id" value="${id}">Acknowledge</button>
      </form>`)}
    </section>
    <script type="module" src="/live.js"></script>`;
}

function officeSection({ escalations, plants }: Overview): Html {
  return html`<h1>Alarms that were not acknowledged in time</h1>
    ${escalations.map(({ plant, sensor, celsius, at }) => html`<p>${at} UTC: ${sensor} at ${plant} reached ${celsius} °C</p>`)}
    <h1>Send a recipe</h1>
    <form method="post" action="/recipes">
      <label>Plant <select name="plant">${plants.map((plant) => html`<option>${plant}</option>`)}</select></label>
      <label>Name <input name="name" maxlength="64" required /></label>
      <label>°C <input name="celsius" type="number" min="20" max="250" required /></label>
      <button>Send</button>
    </form>`;
}

/** Runs in the browser. A dead machine closes no connection, so silence counts as a lost one too. */
export const SCRIPT = `
const connection = document.getElementById("connection");
let watchdog;

function expectReading() {
  clearTimeout(watchdog);
  watchdog = setTimeout(reconnect, 5000 + Math.random() * 1000);
}

// Reloading also shows the alarms that were missed, or the login if the session has ended.
async function reconnect() {
  connection.textContent = "No live values: reconnecting";
  const response = await fetch("/", { signal: AbortSignal.timeout(3000) }).catch(() => undefined);
  if (response?.ok && !document.activeElement?.matches("input, select")) location.reload();
  else setTimeout(reconnect, 1000);
}

async function refresh() {
  const response = await fetch("/", { signal: AbortSignal.timeout(3000) });
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  document.getElementById("plant").replaceChildren(...page.getElementById("plant").children);
}

async function show({ sensor, celsius, alarm }) {
  const output = document.getElementById("sensor-" + sensor);
  if (alarm || !output) await refresh();
  else output.textContent = celsius;
  connection.textContent = "Live";
  expectReading();
}

// Updates run in turn, so that a slow refresh overwrites no newer reading. After a failed one none runs, and the watchdog reconnects.
let updates = Promise.resolve();
const socket = new WebSocket(location.origin.replace("http", "ws") + "/live");
// A reading or an alarm may have come between the page and the connection.
socket.onopen = () => (updates = updates.then(refresh));
socket.onmessage = ({ data }) => (updates = updates.then(() => show(JSON.parse(data))));
expectReading();
`;
