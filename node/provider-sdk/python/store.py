#!/usr/bin/env python3
"""A key-value store in an SQLite file, as a provider of Wattle. It outlives the process."""

import os
import re
import sqlite3
import time

from wattle_provider import KeyValue, serve

PAGE = 1000
MIN_NUMBER, MAX_NUMBER = -(2**63), 2**64 - 1
# The condition for entries that have not expired.
LIVE = "(expires IS NULL OR expires > ?)"


def now():
    return time.time_ns() // 1_000_000


class Store(KeyValue):
    def __init__(self, path):
        # Each statement is its own transaction, and is durable when it returns.
        self.database = sqlite3.connect(path, isolation_level=None)
        self.database.execute("PRAGMA journal_mode = WAL")
        self.database.execute("PRAGMA synchronous = FULL")
        # Entries keep their number, so a listing's cursor stays valid when entries are deleted.
        self.database.execute(
            "CREATE TABLE IF NOT EXISTS entries (number INTEGER PRIMARY KEY AUTOINCREMENT, "
            "bucket TEXT NOT NULL, key TEXT NOT NULL, value BLOB NOT NULL, UNIQUE (bucket, key))"
        )
        if "expires" not in [column[1] for column in self.database.execute("PRAGMA table_info(entries)")]:
            self.database.execute("ALTER TABLE entries ADD COLUMN expires INTEGER")
        self.database.execute("CREATE INDEX IF NOT EXISTS deadlines ON entries (expires) WHERE expires IS NOT NULL")

    def read(self, bucket, key):
        """Returns the value and the deadline of a key."""
        query = "SELECT value, expires FROM entries WHERE bucket = ? AND key = ? AND " + LIVE
        return self.database.execute(query, (bucket, key, now())).fetchone() or (None, None)

    def write(self, bucket, key, value, expires):
        self.database.execute(
            "INSERT INTO entries (bucket, key, value, expires) VALUES (?, ?, ?, ?) "
            "ON CONFLICT (bucket, key) DO UPDATE SET value = excluded.value, expires = excluded.expires",
            (bucket, key, value, expires),
        )

    def get(self, bucket, key):
        return self.read(bucket, key)[0]

    def set(self, bucket, key, value):
        self.write(bucket, key, value, None)

    def delete(self, bucket, key):
        self.database.execute("DELETE FROM entries WHERE bucket = ? AND key = ?", (bucket, key))

    # Requests are handled one at a time, so a read and the write after it are atomic.
    def increment_signed(self, bucket, key, delta):
        value, expires = self.read(bucket, key)
        if value is not None and not re.fullmatch(rb"-?[0-9]+", value):
            raise ValueError("the value of `%s` is not a number" % key)
        number = int(value or 0) + delta
        if not MIN_NUMBER <= number <= MAX_NUMBER:
            raise ValueError("the number would be too large")
        self.write(bucket, key, b"%d" % number, expires)
        return number

    def compare_and_swap(self, bucket, key, expected, value):
        found, expires = self.read(bucket, key)
        if found == expected:
            self.write(bucket, key, value, expires)
        return found

    def set_expiring(self, bucket, key, value, ttl_millis):
        with self.together():
            expired = "SELECT number FROM entries WHERE expires <= ? LIMIT ?"
            self.database.execute("DELETE FROM entries WHERE number IN (%s)" % expired, (now(), PAGE))
            self.write(bucket, key, value, None if ttl_millis is None else now() + ttl_millis)

    def expire(self, bucket, key, ttl_millis):
        value = self.get(bucket, key)
        if value is not None:
            self.set_expiring(bucket, key, value, ttl_millis)
        return value is not None

    def time_to_live(self, bucket, key):
        value, expires = self.read(bucket, key)
        return value is not None, expires and max(expires - now(), 0)

    def list_keys(self, bucket, cursor):
        query = "SELECT number, key FROM entries WHERE bucket = ? AND number > ? AND %s ORDER BY number LIMIT ?" % LIVE
        rows = self.database.execute(query, (bucket, cursor or 0, now(), PAGE)).fetchall()
        return [key for _, key in rows], rows[-1][0] if len(rows) == PAGE else None

    def all_keys(self, start):
        query = "SELECT number, bucket, key FROM entries WHERE number > ? AND %s ORDER BY number LIMIT ?" % LIVE
        rows = self.database.execute(query, (int(start or 0), now(), PAGE)).fetchall()
        return [row[1:] for row in rows], str(rows[-1][0]) if len(rows) == PAGE else None

    def set_many(self, bucket, pairs):
        with self.together():
            super().set_many(bucket, pairs)

    def delete_many(self, bucket, keys):
        with self.together():
            super().delete_many(bucket, keys)

    def together(self):
        """Opens a transaction, for use in a `with` block."""
        self.database.execute("BEGIN")
        return self.database


def main():
    serve(lambda welcome: Store(os.path.join(welcome["folder"], "entries.sqlite")))


if __name__ == "__main__":
    main()
