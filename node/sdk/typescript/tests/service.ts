// Runs the checks on a real node.

import { onMessage, onTimer } from "#wattle/handlers";
import * as kv from "#wattle/kv";
import { checks, outcomes, receive } from "./checks.ts";

addEventListener("fetch", (event) => {
  const fetched = event as FetchEvent;
  fetched.respondWith(route(fetched.request).then((body) => Response.json(body)));
});

async function route(request: Request): Promise<string[]> {
  if (request.url.endsWith("/events")) return kv.open("events").keys();
  if (request.url.endsWith("/outcomes")) return outcomes();
  const failures = [];
  for (const [name, check] of Object.entries(checks)) {
    try {
      await check();
    } catch (error) {
      failures.push(`${name}: ${error}`);
    }
  }
  return failures.length ? failures : ["passed"];
}

const subscriber = onMessage(receive);
const timer = onTimer((firing) => kv.open("events").set(`timer ${firing.timer}`, firing.planned));
export { subscriber as "wattle:messaging/incoming-handler@0.1.0", timer as "wattle:timers/handler@0.1.0" };
