import unittest

import checks
from wattle_sdk import kv, messages, sql, testing


class Fakes(unittest.TestCase):
    def setUp(self) -> None:
        testing.reset()

    def test_they_pass_the_checks_of_a_real_node(self) -> None:
        testing.set_config("tax", "19")
        testing.set_secret("token", "sesame")
        testing.respond("checks.shout", checks.receive)
        for check in checks.ALL:
            with self.subTest(check.__name__):
                check()

    def test_a_counter_keeps_its_expiry(self) -> None:
        kv.Bucket().set("count", 1, ttl=2)
        self.assertEqual(kv.Bucket().increment("count"), 2)
        testing.advance(2)
        self.assertEqual(kv.Bucket().keys(), [])

    def test_migrations_are_applied_by_number_and_database(self) -> None:
        testing.migrate("../tests/migrations")
        self.assertEqual(sql.Database().execute("DELETE FROM notes"), 2)
        self.assertEqual(sql.Database("archive").execute("DELETE FROM old_notes"), 0)

    def test_an_outbox_publishes_only_what_commits(self) -> None:
        testing.use_outbox()
        with checks.fails("syntax"), sql.Database().transaction() as transaction:
            messages.publish_durable("abandoned", "")
            transaction.execute("nonsense")
        with sql.Database().transaction():
            messages.publish_durable("committed", "")
        self.assertEqual([message.subject for message in testing.published()], ["committed"])
