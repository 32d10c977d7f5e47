import sys
import unittest
from pathlib import Path
from unittest import mock

import checks
from wattle_sdk import dbapi, kv, messages, passwords, sql, testing, websockets


class Fakes(unittest.TestCase):
    def setUp(self) -> None:
        testing.reset()

    def test_they_pass_the_checks_of_a_real_node(self) -> None:
        testing.set_config("tax", "19")
        testing.set_secret("token", "sesame")
        testing.respond("checks.shout", checks.receive)
        testing.use_outbox()
        for check in checks.ALL:
            with self.subTest(check.__name__):
                check()
        for message in testing.published():
            checks.receive(message)
        for site, message in testing.sent():
            testing.deliver(checks.receive, message, site)
        events = ["durable", "later from default", "scheduled", "sent from default"]
        self.assertEqual(kv.Bucket("events").keys(), events)
        self.assertEqual(checks.outcomes(), ["malformed parked", "sent handled"])

    def test_the_clock_publishes_scheduled_messages_in_order_and_expires_sent_ones(self) -> None:
        with checks.fails("no-outbox"):
            messages.cancel("a")
        testing.use_outbox()
        messages.schedule("b", 3, "second", "")
        messages.schedule("a", 2, "first", "")
        sent = messages.send("north", "a", "", deadline=2)
        testing.advance(1)
        self.assertEqual((testing.published(), messages.outcome(sent).state), ([], "waiting"))
        testing.advance(2)
        self.assertEqual([message.subject for message in testing.published()], ["first", "second"])
        self.assertEqual((messages.cancel("a"), messages.outcome(sent).state), (False, "expired"))
        [(site, late)] = testing.sent()
        self.assertEqual(testing.deliver(print, late, site).state, "expired")

    def test_top_level_connections_outlive_a_reset(self) -> None:
        database, connection = sql.Database(), dbapi.connect()
        for _ in range(2):
            database.execute("CREATE TABLE ids (id INTEGER)")
            self.assertEqual(connection.execute("INSERT INTO ids VALUES (1)").rowcount, 1)
            testing.reset()
        connection.rollback()

    def test_the_end_of_a_call_rolls_back_what_its_handler_has_left_open(self) -> None:
        connection = dbapi.connect()

        def forget_to_commit(message: messages.Message) -> None:
            connection.execute("INSERT INTO ids VALUES (1)")
            if messages.is_request():
                messages.reply("")

        sql.Database().execute("CREATE TABLE ids (id INTEGER)")
        messages.publish_durable("a", "")
        self.assertEqual(testing.deliver(forget_to_commit, testing.published()[0], "north").state, "handled")
        self.assertEqual(sql.Database().query(int, "SELECT id FROM ids"), [])

        testing.respond("a", forget_to_commit)
        with sql.Database("callers").transaction() as transaction:
            messages.request("a", "", timeout=1)
            transaction.execute("CREATE TABLE kept (id INTEGER)")
        self.assertEqual(connection.execute("SELECT id FROM ids").fetchall(), [])

    def test_a_counter_keeps_its_expiry(self) -> None:
        kv.Bucket().set("count", 1, ttl=2)
        self.assertEqual(kv.Bucket().increment("count"), 2)
        testing.advance(2)
        self.assertEqual(kv.Bucket().keys(), [])

    def test_migrations_are_applied_by_number_and_database(self) -> None:
        testing.migrate("../tests/migrations")
        self.assertEqual(sql.Database().execute("DELETE FROM notes"), 2)
        self.assertEqual(sql.Database("archive").execute("DELETE FROM old_notes"), 0)

    def test_only_the_forward_part_of_another_tools_folder_runs(self) -> None:
        for folder in Path("../tests/folders").iterdir():
            testing.reset()
            testing.migrate(folder)
            self.assertEqual(sql.Database().execute("DELETE FROM steps WHERE done = 'abc'"), 1, folder)

    def test_an_outbox_publishes_only_what_commits(self) -> None:
        testing.use_outbox()
        with checks.fails("syntax"), sql.Database().transaction() as transaction:
            messages.publish_durable("abandoned", "")
            transaction.execute("nonsense")
        with sql.Database().transaction():
            messages.publish_durable("committed", "")
        self.assertEqual([message.subject for message in testing.published()], ["committed"])

    def test_a_broadcast_reaches_the_open_connections_of_its_group(self) -> None:
        chat = checks.Chat()
        ada, bob, eve, other = connections = [websockets.Connection(name) for name in "abeo"]
        for connection in connections:
            chat.open(connection, websockets.Request("/other" if connection is other else "/room"))
        eve.close()
        chat.message(ada, "/room", b"tea")
        self.assertEqual(testing.received(bob), ["welcome", b"tea"])
        self.assertEqual([testing.received(one) for one in (bob, eve, other)], [[], ["welcome"], ["welcome"]])
        with checks.fails("closed"):
            eve.send("late")

    def test_hashing_without_its_library_says_what_to_install(self) -> None:
        with mock.patch.dict(sys.modules, argon2=None), self.assertRaisesRegex(Exception, "pip install argon2-cffi"):
            passwords.hash("sesame")

    def test_sqlalchemy_commits_and_rolls_back_to_savepoints(self) -> None:
        from sqlalchemy import Column, Integer, MetaData, Table, exc

        from wattle_sdk.sqlalchemy import create_engine

        engine, ids = create_engine(), Table("ids", MetaData(), Column("id", Integer, primary_key=True))
        ids.metadata.create_all(engine)
        with engine.begin() as connection:
            self.assertEqual(connection.execute(ids.insert()).inserted_primary_key, (1,))
            with self.assertRaises(exc.IntegrityError), connection.begin_nested():
                connection.execute(ids.insert(), [{"id": 2}, {"id": 1}])
        with engine.connect() as connection:
            connection.execute(ids.delete())
        self.assertEqual(sql.Database().query(int, "SELECT id FROM ids"), [1])
