// The behaviour that the fakes share with a node.

import * as blobs from "#wattle/blobs";
import * as config from "#wattle/config";
import * as delivery from "#wattle/delivery";
import { WattleError } from "#wattle/error";
import type { Message } from "#wattle/handlers";
import * as kv from "#wattle/kv";
import * as messages from "#wattle/messages";
import * as outbox from "#wattle/outbox";
import * as requests from "#wattle/requests";
import * as secrets from "#wattle/secrets";
import * as sql from "#wattle/sql";

const HOUR = 3_600_000;

function equal<T>(actual: T, expected: NoInfer<T>): void {
  const show = (value: T) => JSON.stringify(value, (_, part) => (typeof part === "bigint" ? `${part}n` : part));
  if (show(actual) !== show(expected)) throw new Error(`expected ${show(expected)}, but got ${show(actual)}`);
}

function fails(kind: string, work: () => unknown): void {
  try {
    work();
  } catch (error) {
    if (error instanceof WattleError && error.kind === kind) return;
    throw error;
  }
  throw new Error(`expected ${kind} from ${work}`);
}

export function receive(message: Message): void {
  if (requests.isRequest()) requests.reply(message.text().toUpperCase());
  else if (message.subject === "checks.site") kv.open("events").set(`${parsed(message)} from ${delivery.origin()}`, true);
  else kv.open("events").set(String(message.json()), true);
}

function parsed(message: Message): unknown {
  try {
    return message.json();
  } catch {
    delivery.reject("not JSON");
  }
}

/** The messages of the check `sending` that are handled or parked. */
export function outcomes(): string[] {
  const bucket = kv.open<string[]>("sent");
  return bucket.keys().flatMap((name) => {
    const [publisher = "", sequence = ""] = bucket.get(name) ?? [];
    const { state, reason } = outbox.outcome({ publisher, sequence: BigInt(sequence) });
    return state === "handled" || reason?.includes("not JSON") ? [`${name} ${state}`] : [];
  });
}

export const checks = {
  settings() {
    equal([config.require("tax"), secrets.require("token")], ["19", "sesame"]);
    fails("not-found", () => config.require("other"));
    fails("not-found", () => secrets.require("other"));
  },

  keyValue() {
    kv.open().set("cart", ["tea"]);
    equal(kv.open().get("cart"), ["tea"]);
    const bucket = kv.open<number>();
    fails("other", () => bucket.increment("cart"));
    fails("other", () => bucket.increment("cart", -1));
    equal([bucket.increment("count", -3), bucket.increment("count")], [-3, -2]);
    bucket.update("count", (count = 0) => {
      if (count === -2) bucket.set("count", 10);
      return count * 2;
    });
    equal(bucket.get("count"), 20);
    bucket.set("session", 1, { ttlMs: 3_600_000 });
    bucket.delete("cart");
    equal([bucket.exists("cart"), bucket.get("cart"), bucket.keys()], [false, undefined, ["count", "session"]]);
  },

  rows() {
    const db = sql.open();
    fails("no-such-table", () => db.execute("DELETE FROM items"));
    db.execute("CREATE TABLE items (id INTEGER, sold BOOLEAN, photo BLOB, note TEXT)");
    const item = { id: 2n ** 63n - 1n, sold: true, photo: Uint8Array.of(0, 255), note: null };
    equal(db.execute("INSERT INTO items VALUES ($2, $1, $3, $4)", [item.sold, item.id, item.photo, item.note]), 1);
    equal(db.query("SELECT * FROM items", [], { id: "bigint", sold: "boolean", photo: "bytes", note: "string?" }), [item]);
    equal(db.queryOne("SELECT '$2' AS a, $1 AS b, $2 AS c", [0.5, -7]), { a: "$2", b: 0.5, c: -7 });
    equal<number>(db.queryOne("SELECT '12' AS sum", [], { sum: "number" }).sum, 12);
    for (const column of ["id", "note", "other"]) fails("invalid", () => db.query("SELECT * FROM items", [], { [column]: "number" }));
    for (const statement of ["SELECT 1", "SELECT $2", "SELECT $1; SELECT 2"]) fails("syntax", () => db.execute(statement, [1]));
  },

  async transactions() {
    const db = sql.open();
    const insert = (to: sql.Executor, id: number) => to.execute("INSERT INTO ids VALUES ($1)", [id]);
    db.execute("CREATE TABLE ids (id INTEGER PRIMARY KEY)");
    await db.transaction(async (tx) => insert(tx, await Promise.resolve(1)));
    fails("not-found", () => db.transaction((tx) => [insert(tx, 2), config.require("other")]));
    fails("rolled-back", () => db.transaction((tx) => [insert(tx, 3), fails("constraint", () => insert(tx, 1))]));
    equal(db.query("SELECT id FROM ids"), [{ id: 1 }]);
  },

  objects() {
    const container = blobs.open("photos");
    const large = "0123456".repeat(100_000);
    container.put("large", large);
    container.put("empty", "");
    equal(new TextDecoder().decode(blobs.open("photos").get("large")) === large, true);
    equal([container.get("empty")?.length, container.names()], [0, ["empty", "large"]]);
    equal(container.get("empty") instanceof Uint8Array, true);
    container.delete("large");
    equal(container.get("large"), undefined);
  },

  messaging() {
    fails("bad-subject", () => messages.publish("checks..a b", ""));
    fails("no-request", () => requests.reply(""));
    messages.publishDurable("checks.note", '"durable"');
    equal(requests.request("checks.shout", "tea", 25_000).text(), "TEA");
  },

  scheduling() {
    fails("invalid", () => outbox.schedule("", HOUR, "checks.note", ""));
    fails("invalid", () => outbox.schedule("key", NaN, "checks.note", ""));
    fails("bad-subject", () => outbox.schedule("key", HOUR, "checks..a b", ""));
    equal(outbox.cancel("key"), false);
    outbox.schedule("key", HOUR, "checks.note", "");
    fails("not-found", () =>
      sql.open().transaction(() => {
        equal(outbox.cancel("key"), true);
        outbox.schedule("other", 0, "checks.note", '"abandoned"');
        config.require("other");
      }));
    equal(["key", "key", "other"].map(outbox.cancel), [true, false, false]);

    sql.open().transaction(() => {
      outbox.schedule("key", 0, "checks.note", '"replaced"');
      outbox.schedule("key", new Date(0), "checks.note", '"scheduled"');
    });
  },

  sending() {
    equal(delivery.origin(), undefined);
    equal(delivery.originApp(), undefined);
    fails("no-message", () => delivery.reject("no message"));
    let abandoned = { publisher: "", sequence: 0n };
    fails("not-found", () =>
      sql.open().transaction(() => {
        abandoned = outbox.send("default", "checks.site", '"abandoned"');
        equal(outbox.outcome(abandoned), { state: "waiting" });
        config.require("other");
      }));
    equal(outbox.outcome(abandoned), { state: "unknown" });

    outbox.schedule("site", 0, "checks.site", '"later"', "default");
    for (const [name, body] of Object.entries({ sent: '"sent"', malformed: "{" })) {
      const { publisher, sequence } = outbox.send({ site: "default", deadline: HOUR }, "checks.site", body);
      kv.open("sent").set(name, [publisher, String(sequence)]);
    }
  },
};
