"""The behaviour that the fakes share with a node."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import date, datetime, timezone
from decimal import Decimal

from wattle_sdk import Error, blobs, config, kv, messages, secrets, sql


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


ALL = settings, key_value, rows, transactions, objects, messaging, scheduling, sending
