// Runs the checks on a real node.

import { onMessage, onTimer } from "#wattle/handlers";
import * as kv from "#wattle/kv";
import { onWebSocket } from "#wattle/websockets";
import { checks, outcomes, receive, room } from "./checks.ts";

addEventListener("fetch", (event) => {
  const fetched = event as FetchEvent;
  fetched.respondWith(route(fetched.request).then((body) => Response.json(body)));
});

async function route(request: Request): Promise<string[]> {
  if (request.url.endsWith("/events")) return kv.open("events").keys();
  if (request.url.endsWith("/outcomes")) return outcomes();
  if (request.url.endsWith("/throw")) return [celsiusOf(JSON.parse("{}"))];
  const failures = [];
  for (const [name, check] of Object.entries(checks)) {
    try {
      await check();
    } catch (error) {
      console.error(error);
      failures.push(`${name}: ${error}`);
    }
  }
  return failures.length ? failures : ["passed"];
}

function celsiusOf(sample: { reading: { celsius: string } }): string {
  return sample.reading.celsius;
}

const sockets = onWebSocket(room);
export { sockets as "wattle:websocket/handler@0.1.0" };

const subscriber = onMessage(receive);
const timer = onTimer((firing) => kv.open("events").set(`timer ${firing.timer}`, firing.planned));
export { subscriber as "wattle:messaging/incoming-handler@0.1.0", timer as "wattle:timers/handler@0.1.0" };
