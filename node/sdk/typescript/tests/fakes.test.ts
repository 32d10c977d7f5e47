import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { beforeEach, test } from "node:test";
import { Hono } from "hono";
import { Message, onMessage } from "#wattle/handlers";
import { serve } from "#wattle/hono";
import * as kv from "#wattle/kv";
import { publishDurable } from "#wattle/messages";
import * as outbox from "#wattle/outbox";
import * as sql from "#wattle/sql";
import * as testing from "#wattle/testing";
import { Connection, onWebSocket } from "#wattle/websockets";
import { checks, outcomes, receive, room } from "./checks.ts";

beforeEach(() => {
  testing.reset();
  testing.setConfig("tax", "19");
  testing.setSecret("token", "sesame");
  testing.respond("checks.shout", receive);
  testing.useOutbox();
});

for (const [name, check] of Object.entries(checks)) test(`the fakes pass a node's check of ${name}`, check);

test("a counter keeps its expiry", () => {
  kv.open().set("count", 1, { ttlMs: 2 });
  assert.equal(kv.open().increment("count"), 2);
  testing.advance(2);
  assert.deepEqual(kv.open().keys(), []);
});

test("migrations are applied by number and database", () => {
  testing.migrate("../tests/migrations");
  assert.equal(sql.open().execute("DELETE FROM notes"), 2);
  assert.equal(sql.open("archive").execute("DELETE FROM old_notes"), 0);
});

for (const tool of readdirSync("../tests/folders")) {
  test(`only the forward part of the folder ${tool} runs`, () => {
    testing.migrate(`../tests/folders/${tool}`);
    assert.equal(sql.open().execute("DELETE FROM steps WHERE done = 'abc'"), 1);
  });
}

test("beside a transaction, a read sees what is committed, and a write is busy", () => {
  const [writer, other] = [sql.open(), sql.open()];
  const total = (from: typeof other) => from.queryArrays("SELECT sum(length(data)) FROM files").rows;
  writer.execute("CREATE TABLE files AS SELECT zeroblob(1) AS data");
  writer.execute("BEGIN");
  // This is more than SQLite's cache holds.
  writer.execute("UPDATE files SET data = zeroblob(5000000)");
  assert.deepEqual([total(writer), total(other)], [[[5_000_000]], [[1]]]);
  for (const statement of ["DELETE FROM files", "CREATE TABLE t (a)", "BEGIN"])
    assert.throws(() => other.execute(statement), { kind: "busy" });
  writer.execute("COMMIT");
  assert.deepEqual(total(other), [[5_000_000]]);
});

test("an outbox publishes only what commits", () => {
  assert.throws(() => sql.open().transaction((tx) => [publishDurable("abandoned", ""), tx.execute("nonsense")]));
  sql.open().transaction(() => publishDurable("committed", ""));
  assert.deepEqual(testing.published().map((message) => message.subject), ["committed"]);
});

test("the messages of the checks have the outcomes that they have on a node", async () => {
  checks.scheduling();
  checks.sending();
  testing.published().forEach(receive);
  for (const { site, message } of testing.sent()) await testing.deliver(receive, message, site);
  assert.deepEqual(kv.open("events").keys(), ["later from default", "scheduled", "sent from default"]);
  assert.deepEqual(outcomes(), ["malformed parked", "sent handled"]);
});

test("the clock publishes scheduled messages in order, and expires sent ones", async () => {
  outbox.schedule("b", 3, "second", "");
  outbox.schedule("a", 2, "first", "");
  const id = outbox.send({ site: "north", deadline: 2 }, "a", "");
  testing.advance(1);
  assert.deepEqual([testing.published(), outbox.outcome(id)], [[], { state: "waiting" }]);
  testing.advance(2);
  assert.deepEqual(testing.published().map((message) => message.subject), ["first", "second"]);
  assert.deepEqual([outbox.cancel("a"), outbox.outcome(id)], [false, { state: "expired" }]);
  const late = testing.sent().map(({ site, message }) => testing.deliver(() => {}, message, site));
  assert.deepEqual(await Promise.all(late), [{ state: "expired" }]);
  testing.reset();
  assert.throws(() => outbox.cancel("a"), { kind: "no-outbox" });
});

test("only the committed messages of BEGIN and savepoints are published", () => {
  checks.outboxStatements();
  assert.deepEqual(testing.published().map((message) => message.json()), ["durable"]);
});

test("the end of a handler rolls back the transaction that it has left open", async () => {
  await testing.deliver(() => [sql.open().execute("BEGIN"), publishDurable("abandoned", "")], new Message("a", ""), "north");
  sql.open().transaction(() => publishDurable("committed", ""));
  assert.deepEqual(testing.published().map((message) => message.subject), ["committed"]);
});

test("a handler's exception is logged with its trace, and becomes the string of its interface", async (context) => {
  const log = context.mock.method(console, "error", () => {});
  await assert.rejects(onMessage(receive).handle(new Message("a", "{")), (error) => typeof error === "string");
  assert.match(log.mock.calls[0]?.arguments[0].stack, /at receive /);
});

test("the members of a group receive its messages until they are closed", async () => {
  const [handler, a, b] = [onWebSocket(room), new Connection("a"), new Connection("b")];
  const request = (pathWithQuery: string) => ({ pathWithQuery, headers: [], protocols: [] });
  await assert.rejects(handler.onOpen("c", request("//host/room")), { status: 404 });
  for (const { id } of [a, b]) assert.equal((await handler.onOpen(id, request("/room?id=1"))).state, "room");
  await handler.onMessage("b", "room", { tag: "text", val: "bye" });
  await handler.onMessage("a", "room", { tag: "binary", val: Uint8Array.of(7) });
  assert.deepEqual([a, b].map(testing.received), [["welcome", Uint8Array.of(7)], ["welcome"]]);
  assert.throws(() => b.send("late"), { kind: "closed" });
});

test("a WebSocket is refused if its handler throws, or returns no decision", async (context) => {
  context.mock.method(console, "error", () => {});
  for (const open of [() => JSON.parse("{"), () => JSON.parse("false")]) {
    await assert.rejects(onWebSocket({ open, message() {} }).onOpen("a", { pathWithQuery: "/", headers: [], protocols: [] }), { status: 500 });
  }
});

test("a Hono app has compiled its routes before its first request, and answers an unknown path itself", async (t) => {
  const events = new EventTarget();
  Object.assign(globalThis, { addEventListener: events.addEventListener.bind(events) });
  t.after(() => Reflect.deleteProperty(globalThis, "addEventListener"));
  const answer = (path: string) =>
    new Promise<Response>((respondWith) => {
      const request = new Request(`http://shop${path}`, { method: "POST" });
      events.dispatchEvent(Object.assign(new Event("fetch"), { request, respondWith }));
    });

  const app = new Hono<{ Variables: { user: string } }>().post("/items/:id", (c) => c.text(c.req.param("id")));
  serve(app);
  assert.throws(() => app.get("/late", (c) => c.text("")), /already built/);
  assert.equal(await (await answer("/items/7")).text(), "7");
  assert.equal((await answer("/other")).status, 404);
});
