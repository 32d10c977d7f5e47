"""The behaviour that the fakes share with a node."""

import hashlib
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import date, datetime, timezone
from decimal import Decimal

from wattle_sdk import Error, blobs, config, dbapi, kv, messages, passwords, secrets, sql, websockets


@contextmanager
def fails(kind: str) -> Iterator[None]:
    try:
        yield
    except Error as error:
        assert error.kind == kind, f"{error.kind}: {error}"
    else:
        raise AssertionError(f"expected {kind}")


def receive(message: messages.Message) -> None:
    if messages.is_request():
        messages.reply(message.text().upper())
    elif message.subject == "checks.site":
        try:
            text = message.json()
        except ValueError:
            messages.reject("not JSON")
        kv.Bucket("events").set(f"{text} from {messages.origin()}", True)
    else:
        kv.Bucket("events").set(message.json(), True)


class Chat(websockets.Handler):
    def open(
        self, connection: websockets.Connection, request: websockets.Request
    ) -> websockets.Accept | websockets.Refuse:
        if request.query == "banned":
            return websockets.Refuse(403, "banned")
        connection.join(request.path)
        connection.send("welcome")
        return websockets.Accept(request.path)

    def message(self, connection: websockets.Connection, state: str, message: str | bytes) -> None:
        websockets.broadcast(state, message)


def outcomes() -> list[str]:
    """The messages of `sending` that are handled or parked."""
    bucket = kv.Bucket("sent")
    found = {name: messages.outcome(messages.MessageId(*bucket.get(name))) for name in bucket.keys()}
    return [f"{name} {one.state}" for name, one in found.items() if one.state == "handled" or "not JSON" in str(one)]


def settings() -> None:
    assert (config.require("tax"), secrets.require("token")) == ("19", "sesame")
    assert (config.get("other"), secrets.get("other")) == (None, None)


def key_value() -> None:
    def double(count: int) -> int:
        if count == -2:
            bucket.set("count", 10)
        return count * 2

    bucket = kv.Bucket()
    bucket.set("cart", ["tea"])
    assert bucket.get_bytes("cart") == b'["tea"]'
    with fails("other"):
        bucket.increment("cart")
    assert bucket.increment("count", -2) == -2
    assert bucket.update("count", double, 0) == bucket.get("count") == 20
    bucket.set("session", 1, ttl=3600)
    bucket.delete("cart")
    assert "cart" not in bucket and bucket.keys() == ["count", "session"]


@dataclass
class Item:
    sold: bool
    id: int
    photo: bytes
    note: str | None


def rows() -> None:
    db = sql.Database()
    with fails("no-such-table"):
        db.execute("DELETE FROM items")
    db.execute("CREATE TABLE items (id INTEGER, sold BOOLEAN, photo BLOB, note TEXT)")
    values = True, 2**63 - 1, b"\0\xff", None
    assert db.execute("INSERT INTO items VALUES ($2, $1, $3, $4)", *values) == 1
    item = db.query_one(Item, "SELECT * FROM items")
    assert item == Item(*values) and item.sold is True
    assert db.query_one(dict, "SELECT '$2' AS a, $1 AS b", 0.5) == {"a": "$2", "b": 0.5}
    texts = Decimal("12.50"), date(2026, 3, 1)
    assert db.query_one(tuple[Decimal, date], "SELECT $1, $2", *texts) == texts
    for query in "SELECT NULL", "SELECT 1.5", "SELECT 1, 2", "SELECT 1 UNION SELECT 2":
        with fails("invalid"):
            db.query_one(int, query)
    for statement in "SELECT 1", "SELECT $2", "SELECT $1; SELECT 2":
        with fails("syntax"):
            db.execute(statement, 1)
    with fails("syntax"):
        db.execute("SELECT $1", float("nan"))


def transactions() -> None:
    db, insert = sql.Database(), "INSERT INTO ids VALUES ($1)"
    db.execute("CREATE TABLE ids (id INTEGER PRIMARY KEY)")
    with db.transaction() as transaction:
        transaction.execute(insert, 1)
    with fails("not-found"), db.transaction() as transaction:
        transaction.execute(insert, 2)
        config.require("other")
    with fails("rolled-back"), db.transaction() as transaction:
        transaction.execute(insert, 3)
        with fails("constraint"):
            transaction.execute(insert, 1)
    assert db.query(int, "SELECT id FROM ids") == [1]


def transaction_statements() -> None:
    db, insert = sql.Database(), "INSERT INTO steps VALUES ($1)"

    def run(*statements: str | int) -> None:
        for statement in statements:
            db.execute(insert, statement) if isinstance(statement, int) else db.execute(statement)

    run("CREATE TABLE steps (id INTEGER PRIMARY KEY)", "ROLLBACK")
    for statement in "COMMIT", "RELEASE a", "ROLLBACK TO a", "COMMIT PREPARED 'a'":
        with fails("refused"):
            run(statement)
    with fails("syntax"):
        run("BEGIN; SELECT 1")

    run("/* first */ begin immediate;", 1)
    with fails("refused"):
        run("BEGIN")
    with fails("refused"), db.transaction():
        pass
    with fails("constraint"):
        run(1)
    run(2, 'SAVEPOINT "A"', -1, "ROLLBACK TO SAVEPOINT a", "COMMIT AND CHAIN", -2, "ABORT")
    run("SAVEPOINT a", 3, "SAVEPOINT b", -3, "ROLLBACK TO b", "RELEASE a", "ROLLBACK")

    run("START TRANSACTION", -4)
    with fails("constraint"):
        run("INSERT OR ROLLBACK INTO steps VALUES (1)")
    for step in -5, "COMMIT":
        with fails("rolled-back"):
            run(step)

    dropped = sql.Database()
    dropped.execute("BEGIN")
    dropped.execute(insert, -6)
    del dropped

    with db.transaction() as transaction:
        for number, ending in (4, "COMMIT"), (-7, "ROLLBACK"):
            transaction.execute("BEGIN")
            transaction.execute(insert, number)
            transaction.execute(ending)
    with fails("refused"), db.transaction() as transaction:
        transaction.execute(insert, -8)
        transaction.execute("COMMIT")
    assert db.query(int, "SELECT id FROM steps ORDER BY id") == [1, 2, 3, 4]


def outbox_in_transaction_statements() -> None:
    db = sql.Database()

    def store(key: str) -> None:
        messages.schedule(key, 3600, "checks.note", "")
        if key != "kept":
            messages.publish_durable("checks.note", '"abandoned"')

    db.execute("BEGIN")
    store("rolled-back")
    db.execute("ROLLBACK")
    db.execute("SAVEPOINT outer")
    store("kept")
    db.execute("SAVEPOINT inner")
    store("undone")
    assert messages.cancel("kept")
    db.execute("ROLLBACK TO inner")
    db.execute("RELEASE outer")
    assert [messages.cancel(key) for key in ("rolled-back", "undone", "kept")] == [False, False, True]


def database_api() -> None:
    connection = dbapi.connect()
    with connection, connection.cursor() as cursor:
        cursor.execute("CREATE TABLE parts (id INTEGER PRIMARY KEY, name TEXT UNIQUE, made TEXT)")
        cursor.executemany("INSERT INTO parts (name) VALUES (?)", [("bolt",), ("nut?",)])
        assert (cursor.rowcount, cursor.description) == (2, None)
        cursor.execute("INSERT INTO parts (made, name) VALUES (:at, ':at')", {"at": datetime(2026, 3, 1, 12)})
        assert cursor.lastrowid == 3
        try:
            cursor.execute("INSERT INTO parts (name) VALUES ($1)", ["bolt"])
        except dbapi.IntegrityError:
            assert cursor.rowcount == -1
        else:
            raise AssertionError("expected an IntegrityError")
    assert connection.execute("DELETE FROM parts WHERE name = 'nut?' OR id = ?", [1]).rowcount == 2
    connection.rollback()

    cursor = connection.execute("SELECT name, made FROM parts ORDER BY id")
    assert [column[0] for column in cursor.description or ()] == ["name", "made"]
    assert (cursor.fetchone(), cursor.fetchmany()) == (("bolt", None), [("nut?", None)])
    assert (cursor.fetchall(), cursor.fetchone()) == ([(":at", "2026-03-01 12:00:00")], None)
    # As at the end of a call, the transaction ends behind the connection's back. The next statement begins another.
    connection.execute("ROLLBACK")
    assert connection.execute("DELETE FROM parts WHERE id = 1 RETURNING name").fetchall() == [("bolt",)]
    connection.close()
    with fails("invalid"):
        connection.cursor()

    dbapi.connect(autocommit=True).execute("DELETE FROM parts WHERE id = 2")
    assert sql.Database().query(int, "SELECT id FROM parts ORDER BY id") == [1, 3]


def row_ids() -> None:
    connection = dbapi.connect(autocommit=True)
    connection.execute("CREATE TABLE tags (id INTEGER PRIMARY KEY, name TEXT UNIQUE)")
    first = connection.execute("INSERT INTO tags (name) VALUES ('a')")
    second = connection.execute("WITH new(name) AS (SELECT lower('B')) INSERT INTO tags (name) SELECT name FROM new")
    assert (second.lastrowid, second.rowcount) == (2, 1)
    third = connection.execute("INSERT INTO tags (name) VALUES ('c')")
    with fails("constraint"):
        connection.execute("INSERT INTO tags (name) VALUES ('d'), ('a')")
    for cursor in first, third:
        with fails("invalid"):
            _ = cursor.lastrowid
    assert (
        connection.cursor().executemany("INSERT OR IGNORE INTO tags (name) VALUES (?)", [["d"], ["a"]]).lastrowid == 4
    )
    assert connection.execute("WITH old AS (SELECT 1) DELETE FROM tags WHERE id > (SELECT * FROM old)").rowcount == 3


def counters_of_each_connection() -> None:
    first, second = dbapi.connect(autocommit=True), dbapi.connect(autocommit=True)
    first.execute("CREATE TABLE lots (id INTEGER PRIMARY KEY)")
    cursors = [connection.execute("INSERT INTO lots DEFAULT VALUES") for connection in (first, second)]
    assert [cursor.lastrowid for cursor in cursors] == [1, 2]

    def counters(executor: sql.Executor) -> tuple[int, int, int]:
        return executor.query_one(tuple[int, int, int], "SELECT last_insert_rowid(), changes(), total_changes()")

    one, other = sql.Database(), sql.Database()
    assert one.execute("INSERT INTO lots VALUES (10), (11)") == 2
    assert counters(other) == (0, 0, 0)
    assert other.execute("INSERT INTO lots VALUES (20)") == 1
    with fails("constraint"):
        one.execute("INSERT INTO lots VALUES (30), (10)")
    assert (counters(one), counters(other)) == ((11, 2, 2), (20, 1, 1))
    with one.transaction() as transaction:
        transaction.execute("INSERT INTO lots VALUES (last_insert_rowid() + 1)")
        assert counters(transaction) == (12, 1, 3)
    assert other.execute("CREATE INDEX by_id ON lots (id)") == 0
    assert (counters(one), counters(other)) == ((12, 1, 3), (20, 1, 1))


def parameters_and_quoted_names() -> None:
    connection = dbapi.connect()
    cursor = connection.execute("SELECT ? AS [ok?], ? AS [it's $1], ? AS `a:b`", [1, 2, 3])
    assert [column[0] for column in cursor.description or ()] == ["ok?", "it's $1", "a:b"]
    assert cursor.fetchall() == [(1, 2, 3)]
    assert connection.execute("SELECT @a AS [x:b], :b, $a", {"b": 1, "a": 2}).fetchall() == [(2, 1, 2)]
    connection.close()

    db = sql.Database()
    assert db.query_one(dict, "SELECT $2::text AS [$1], $1 AS a$2", 1, "b") == {"$1": "b", "a$2": 1}
    assert db.query_one(tuple[int, int, int, int], "SELECT $2, ?, :c, :c", 1, 2, 3) == (2, 2, 3, 3)


def switching_to_autocommit() -> None:
    connection = dbapi.connect()
    connection.execute("CREATE TABLE switches (id INTEGER)")
    connection.autocommit = True
    connection.execute("INSERT INTO switches VALUES (1)")
    connection.close()
    assert sql.Database().query(int, "SELECT id FROM switches") == [1]


def hashing() -> None:
    stored = passwords.hash("sésame")
    assert stored.startswith("$argon2id$v=19$m=19456,t=2,p=1$") and stored != passwords.hash("sésame")
    assert passwords.verify("sésame".encode(), stored) and not passwords.verify("sesame", stored)
    for kind, hash in ("invalid", "sésame"), ("too-costly", stored.replace("t=2", "t=4000000")):
        with fails(kind):
            passwords.verify("sésame", hash)
    for pbkdf2 in hashlib.pbkdf2_hmac, passwords.pbkdf2_hmac:
        # A test vector of RFC 6070.
        assert pbkdf2("sha1", b"password", b"salt", 4096).hex() == "4b007901b765489abead49d926f721d065a429c1"
    with fails("too-costly"):
        passwords.pbkdf2_hmac("sha256", b"", b"", 2**31)


def broadcasting() -> None:
    assert websockets.broadcast("nobody", b"\0") == (0, 0)
    with fails("invalid"):
        websockets.broadcast("", "text")
    with fails("invalid"):
        websockets.Connection("any").close(1005)


def objects() -> None:
    container, large = blobs.Container("photos"), bytes(range(251)) * 4000
    container.put("large", large)
    container.put("empty", "")
    assert blobs.Container("photos").get("large") == large
    assert (container.get("empty"), container.names()) == (b"", ["empty", "large"])
    container.delete("large")
    assert container.get("large") is None


def messaging() -> None:
    with fails("bad-subject"):
        messages.publish("checks..a b", "")
    with fails("no-request"):
        messages.reply("")
    messages.publish_durable("checks.note", '"durable"')
    assert messages.request("checks.shout", "tea", timeout=25).text() == "TEA"


def scheduling() -> None:
    with fails("invalid"):
        messages.schedule("", 3600, "checks.note", "")
    with fails("bad-subject"):
        messages.schedule("key", 3600, "checks..a b", "")
    assert not messages.cancel("key")
    messages.schedule("key", 3600, "checks.note", "")
    with fails("not-found"), sql.Database().transaction():
        assert messages.cancel("key")
        messages.schedule("other", 0, "checks.note", '"abandoned"')
        config.require("other")
    assert [messages.cancel(key) for key in ("key", "key", "other")] == [True, False, False]

    with sql.Database().transaction():
        messages.schedule("key", 0, "checks.note", '"replaced"')
        messages.schedule("key", datetime(2020, 1, 1, tzinfo=timezone.utc), "checks.note", '"scheduled"')


def sending() -> None:
    assert messages.origin() is None
    assert messages.origin_app() is None
    with fails("no-message"):
        messages.reject("no message")
    with fails("not-found"), sql.Database().transaction():
        abandoned = messages.send("default", "checks.site", '"abandoned"')
        assert messages.outcome(abandoned).state == "waiting"
        config.require("other")
    assert messages.outcome(abandoned) == messages.Outcome("unknown")

    messages.schedule("site", 0, "checks.site", '"later"', site="default")
    for name, body in ("sent", '"sent"'), ("malformed", "{"):
        kv.Bucket("sent").set(name, messages.send("default", "checks.site", body, deadline=3600))


ALL = (
    settings,
    key_value,
    rows,
    transactions,
    transaction_statements,
    outbox_in_transaction_statements,
    database_api,
    row_ids,
    counters_of_each_connection,
    parameters_and_quoted_names,
    switching_to_autocommit,
    hashing,
    broadcasting,
    objects,
    messaging,
    scheduling,
    sending,
)
