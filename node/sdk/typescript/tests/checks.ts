// The behaviour that the fakes share with a node.

import * as blobs from "#wattle/blobs";
import * as config from "#wattle/config";
import * as delivery from "#wattle/delivery";
import type { Message } from "#wattle/handlers";
import * as kv from "#wattle/kv";
import * as messages from "#wattle/messages";
import * as outbox from "#wattle/outbox";
import * as passwords from "#wattle/passwords";
import * as requests from "#wattle/requests";
import * as secrets from "#wattle/secrets";
import * as sql from "#wattle/sql";
import * as websockets from "#wattle/websockets";
import { drivers } from "./drivers.ts";
import { equal, fails } from "./expect.ts";
import { standards } from "./standards.ts";

const HOUR = 3_600_000;

/** The hash of "sesame". */
const CHEAP_HASH = "$argon2i$v=19$m=64,t=1,p=2$c2FsdHNhbHQ$c0OgqRmgkCaANHvDG4h8A7b423IT2UtF";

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

export const room: websockets.Handler = {
  open(connection, { url }) {
    if (url.pathname !== "/room") return { status: 404, reason: "no such room" };
    connection.join("room");
    connection.send("welcome");
    return { state: "room" };
  },
  message(connection, state, data) {
    if (data === "bye") connection.close(4000, "bye");
    else websockets.broadcast(state, data);
  },
};

export const checks = {
  ...drivers,
  ...standards,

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

  countersOfEachConnection() {
    const counters = (of: sql.Executor) => of.queryArrays("SELECT last_insert_rowid(), changes(), total_changes()").rows.join();
    const [one, other] = [sql.open(), sql.open()];
    one.execute("CREATE TABLE lots (id INTEGER PRIMARY KEY)");

    equal(one.execute("INSERT INTO lots VALUES (10), (11)"), 2);
    equal(counters(other), "0,0,0");
    equal(other.execute("INSERT INTO lots VALUES (20)"), 1);
    fails("constraint", () => one.execute("INSERT INTO lots VALUES (30), (10)"));
    equal([one, other].map(counters), ["11,2,2", "20,1,1"]);

    one.transaction((tx) => {
      tx.execute("INSERT INTO lots VALUES (last_insert_rowid() + 1)");
      equal([tx, other].map(counters), ["12,1,3", "20,1,1"]);
    });
    equal(other.execute("CREATE INDEX by_id ON lots (id)"), 0);
    equal([one, other].map(counters), ["12,1,3", "20,1,1"]);
    equal(one.queryOne("SELECT total_changes(), total_changes() / 2 AS half"), { "total_changes()": 3, half: 1 });
  },

  arrays() {
    const { columns, rows } = sql.open().queryArrays("SELECT 1 AS id, 'a' AS id, NULL AS note, $1 AS large", [2n ** 60n]);
    equal([columns, rows], [["id", "id", "note", "large"], [[1, "a", null, 2n ** 60n]]]);
    equal([rows, rows[0]].every((array) => array instanceof Array), true);
  },

  transactionStatements() {
    const db = sql.open();
    const run = (...statements: string[]) => statements.forEach((statement) => db.execute(statement));
    const insert = (id: number) => `INSERT INTO steps VALUES (${id})`;
    run("CREATE TABLE steps (id INTEGER PRIMARY KEY)", "ROLLBACK");
    for (const statement of ["COMMIT", "RELEASE a", "ROLLBACK TO a", "COMMIT PREPARED 'a'"]) fails("refused", () => run(statement));
    fails("syntax", () => run("BEGIN; SELECT 1"));
    fails("syntax", () => db.execute("BEGIN", [1]));

    run("/* a comment */ begin immediate;", insert(1));
    fails("refused", () => run("BEGIN"));
    fails("refused", () => db.transaction(() => {}));
    fails("constraint", () => run(insert(1)));
    run("SAVEPOINT a", insert(2), 'ROLLBACK TO SAVEPOINT "A"', insert(3), "RELEASE a", "COMMIT AND CHAIN", insert(4), "ABORT");

    run("START TRANSACTION", insert(5));
    fails("constraint", () => run("INSERT OR ROLLBACK INTO steps VALUES (1)"));
    for (const statement of [insert(6), "COMMIT"]) fails("rolled-back", () => run(statement));

    run("SAVEPOINT outer", insert(7), "SAVEPOINT inner", "RELEASE outer", "ROLLBACK");
    db.transaction((tx) => ["BEGIN", insert(8), "ROLLBACK", "BEGIN", insert(9), "COMMIT"].map((statement) => tx.execute(statement)));
    fails("refused", () => db.transaction((tx) => [tx.execute(insert(10)), tx.execute("COMMIT")]));
    equal(db.queryArrays("SELECT id FROM steps").rows.flat(), [1, 3, 7, 9]);
  },

  outboxStatements() {
    const db = sql.open();
    const publish = (note: string) => messages.publishDurable("checks.note", JSON.stringify(note));
    db.execute("BEGIN");
    publish("rolled back");
    outbox.schedule("begun", HOUR, "checks.note", "");
    db.execute("ROLLBACK");
    equal(outbox.cancel("begun"), false);

    db.execute("BEGIN");
    outbox.schedule("kept", HOUR, "checks.note", "");
    db.execute("SAVEPOINT a");
    publish("undone");
    outbox.schedule("undone", HOUR, "checks.note", "");
    equal(outbox.cancel("kept"), true);
    db.execute("ROLLBACK TO a");
    publish("durable");
    db.execute("COMMIT");
    equal(["kept", "undone"].map(outbox.cancel), [true, false]);
  },

  passwords() {
    const hash = passwords.hash("sésame");
    equal(/^\$argon2id\$v=19\$m=19456,t=2,p=1\$[^$]{22}\$[^$]{43}$/.test(hash), true);
    equal(passwords.verify(new TextEncoder().encode("sésame"), hash), true);
    equal(["sesame", "other"].map((password) => passwords.verify(password, CHEAP_HASH)), [true, false]);
    for (const other of ["", "$2b$10$abc", CHEAP_HASH.replace("t=1", "t=0")]) fails("invalid", () => passwords.verify("", other));
    for (const cost of ["m=4000000,t=1", "m=64,t=4000000000"]) fails("too-costly", () => passwords.verify("", CHEAP_HASH.replace("m=64,t=1", cost)));
  },

  webSockets() {
    const connection = new websockets.Connection("unknown");
    equal(websockets.broadcast("empty", Uint8Array.of(1)), { connections: 0, missedGateways: 0 });
    fails("invalid", () => websockets.broadcast("", "text"));
    fails("invalid", () => connection.join("g".repeat(257)));
    fails("invalid", () => connection.send("a".repeat(256 * 1024 + 1)));
    for (const code of [1005, 65_536 + 1000]) fails("invalid", () => connection.close(code));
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
