// Tests of the whole app, on the node that `wattle test` starts. Plant and office are one site there.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { get } from "node:http";
import type { Duplex } from "node:stream";
import { before, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

const gateway = process.env.WATTLE_TEST_URL ?? "";
const user = { name: "<b>Ada</b>", password: "correct horse battery" };
let cookie = "";

function wattle(args: string[], input = ""): string {
  return execFileSync("wattle", args, { input, encoding: "utf8" });
}

function sense(sensor: string, celsius: number): void {
  wattle(["message", "publish", "--durable", `sensors.${sensor}`, String(celsius)]);
}

function post(path: string, form: Record<string, string>, headers: Record<string, string> = {}): Promise<Response> {
  const body = new URLSearchParams(form);
  return fetch(gateway + path, { method: "POST", body, redirect: "manual", headers: { origin: gateway, cookie, ...headers } });
}

/** Waits until the overview matches. */
async function shown(pattern: RegExp): Promise<RegExpMatchArray> {
  for (let attempt = 0; ; attempt++) {
    const page = await (await fetch(gateway, { headers: { cookie } })).text();
    const match = page.match(pattern);
    if (match) return match;
    assert.ok(attempt < 240, `${pattern} is not in ${page}`);
    await sleep(250);
  }
}

/** Returns the status of a WebSocket's handshake, and its socket. `WebSocket` does not reveal the status. */
function connect(headers: Record<string, string>): Promise<[number | undefined, Duplex]> {
  const key = btoa("sixteen bytes ok");
  const handshake = { connection: "upgrade", upgrade: "websocket", "sec-websocket-version": "13", "sec-websocket-key": key };
  return new Promise((resolve, reject) => {
    get(`${gateway}/live`, { headers: { ...handshake, ...headers } })
      .on("upgrade", (response, socket) => resolve([response.statusCode, socket]))
      .on("response", (response) => resolve([response.resume().statusCode, response.socket]))
      .on("error", reject);
  });
}

describe("on a node", { skip: !gateway && "run `wattle test`", timeout: 300_000 }, () => {
  before(async () => {
    wattle(["secret", "put", "factory/web", "admin-token"], "token");
    assert.equal((await post("/users", user, { authorization: "Bearer token" })).status, 204);
    cookie = (await post("/login", user)).headers.getSetCookie()[0].split(";")[0];
  });

  test("a wrong password, token or cookie is refused", async () => {
    assert.equal((await post("/login", { ...user, password: "wrong" })).status, 401);
    assert.equal((await post("/users", user, { authorization: "Bearer wrong" })).status, 401);
    assert.equal((await post("/acknowledge", { id: "1" }, { cookie: `${cookie}0` })).headers.get("location"), "/login");
    assert.equal((await connect({ origin: gateway }))[0], 401);
  });

  test("another website can neither post a form nor open a WebSocket", async () => {
    const origin = "https://other.example";
    assert.equal((await post("/acknowledge", { id: "1" }, { origin })).status, 403);
    assert.equal((await connect({ origin, cookie }))[0], 403);
  });

  test("an unknown path is not found", async () => {
    assert.equal((await fetch(`${gateway}/favicon.ico`, { headers: { cookie } })).status, 404);
  });

  test("a tablet gets a reading as it arrives", async () => {
    const [status, socket] = await connect({ origin: gateway, cookie });
    assert.equal(status, 101);
    sense("press", 42.5);
    let received = "";
    for await (const chunk of socket) {
      received += chunk;
      if (received.includes("}")) break;
    }
    assert.match(received, /"sensor":"press","celsius":42.5/);
  });

  test("an acknowledgement cancels the escalation, and an alarm without one reaches the office", async () => {
    sense("dryer", 300);
    sense("kiln", 301);
    await shown(/Alarm: kiln/);
    const [, id] = await shown(/Alarm: dryer[^>]*value="(\d+)"/);
    await post("/acknowledge", { id });

    // Instead of waiting for two minutes.
    wattle(["store", "sql", "factory/data", "UPDATE wattle_outbox_later SET due = 0"]);
    const { input } = await shown(/kiln at \S+ reached 301/);
    assert.doesNotMatch(input ?? "", /Alarm: dryer|dryer at/);
  });

  test("a recipe reaches its plant, and what users type stays text", async () => {
    sense("press", 20);
    const [, plant] = await shown(/<option>(.+?)</);
    assert.equal((await post("/recipes", { plant, name: "Rye", celsius: "900" })).status, 400);
    assert.equal((await post("/recipes", { plant, name: "<i>Rye</i>", celsius: "230" })).status, 303);
    await shown(/Recipe: &lt;i&gt;Rye&lt;\/i&gt; at 230/);
    await shown(/Logged in as &lt;b&gt;Ada/);
  });
});
