#!/usr/bin/env python3
"""A key-value store in an SQLite file, as a provider of Wattle. It outlives the process."""

import os
import sqlite3

from wattle_provider import KeyValue, serve

PAGE = 1000
MAX_NUMBER = 2**64 - 1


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

    def get(self, bucket, key):
        query = "SELECT value FROM entries WHERE bucket = ? AND key = ?"
        row = self.database.execute(query, (bucket, key)).fetchone()
        return row and row[0]

    def set(self, bucket, key, value):
        self.database.execute(
            "INSERT INTO entries (bucket, key, value) VALUES (?, ?, ?) "
            "ON CONFLICT (bucket, key) DO UPDATE SET value = excluded.value",
            (bucket, key, value),
        )

    def delete(self, bucket, key):
        self.database.execute("DELETE FROM entries WHERE bucket = ? AND key = ?", (bucket, key))

    def increment(self, bucket, key, delta):
        # Requests are handled one at a time, so this read and write are atomic.
        value = self.get(bucket, key)
        if value is not None and not value.isdigit():
            raise ValueError("the value of `%s` is not a number" % key)
        number = int(value or 0) + delta
        if number > MAX_NUMBER:
            raise ValueError("the number would be too large")
        self.set(bucket, key, b"%d" % number)
        return number

    def list_keys(self, bucket, cursor):
        query = "SELECT number, key FROM entries WHERE bucket = ? AND number > ? ORDER BY number LIMIT ?"
        rows = self.database.execute(query, (bucket, cursor or 0, PAGE)).fetchall()
        return [key for _, key in rows], rows[-1][0] if len(rows) == PAGE else None

    def all_keys(self, start):
        query = "SELECT number, bucket, key FROM entries WHERE number > ? ORDER BY number LIMIT ?"
        rows = self.database.execute(query, (int(start or 0), PAGE)).fetchall()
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
