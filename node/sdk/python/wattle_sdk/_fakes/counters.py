"""`last_insert_rowid()`, `changes()` and `total_changes()` of each connection, although all share one of SQLite."""

import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager

# SQLite has no function that sets its counters, so this replaces one row as often as `changes()` is to report.
_SET = """WITH RECURSIVE times (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM times WHERE n < ?2)
          REPLACE INTO temp.wattle_counters (rowid) SELECT ?1 FROM times"""


class Counters:
    row_id: int
    changes: int
    total_changes: int

    def __init__(self) -> None:
        self._clear(None)

    @contextmanager
    def lent_to(self, database: sqlite3.Connection) -> Iterator[None]:
        """Runs the block's statement with these values. One that fails does not count."""
        if database is not self._database:  # A top-level connection outlives `testing.reset`.
            self._clear(database)
        if _read(database) != (self.row_id, self.changes):
            database.execute("CREATE TEMP TABLE IF NOT EXISTS wattle_counters (unused)")
            database.execute(_SET, [self.row_id, self.changes])
            if self.changes == 0:
                database.execute("DELETE FROM temp.wattle_counters WHERE 0")
        of_others = database.total_changes - self.total_changes
        database.create_function("total_changes", 0, lambda: database.total_changes - of_others)

        yield

        self.row_id, self.changes = _read(database)
        self.total_changes = database.total_changes - of_others

    def _clear(self, database: sqlite3.Connection | None) -> None:
        self._database = database
        self.row_id = self.changes = self.total_changes = 0


def _read(database: sqlite3.Connection) -> tuple[int, int]:
    row_id, changes = database.execute("SELECT last_insert_rowid(), changes()").fetchone()
    return row_id, changes
