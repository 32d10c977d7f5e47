"""SQLite in memory, with a node's rules for parameters, transactions and errors."""

import re
import sqlite3
from dataclasses import dataclass
from types import SimpleNamespace

from .._error import Error
from .outbox import catch_up
from .state import Tables, state

# A parameter, or a literal or comment, in which `$1` is none.
_TOKEN = re.compile(r"""'[^']*'|"[^"]*"|--[^\n]*|/\*.*?\*/|\$(\d+)(?:::\w+)?""", re.DOTALL)


@dataclass
class Value:
    value: object = None


Value_Null = Value_Boolean = Value_Integer = Value_Real = Value_Text = Value_Blob = Value


@dataclass
class Session:
    database: sqlite3.Connection

    def execute(self, statement: str, parameters: list[Value]) -> int:
        before = self.database.total_changes
        self.query(statement, parameters)
        (changes,) = self.database.execute("SELECT changes()").fetchone()
        return 0 if self.database.total_changes == before else int(changes)

    def query(self, statement: str, parameters: list[Value]) -> SimpleNamespace:
        # SQLite would number `$2` in the order of appearance.
        text = _TOKEN.sub(lambda token: f"?{token[1]}" if token[1] else token[0], statement)
        try:
            cursor = self.database.execute(text, [parameter.value for parameter in parameters])
            rows = [[Value(value) for value in row] for row in cursor]
        except sqlite3.IntegrityError as error:
            raise Error("constraint", str(error)) from None
        except (sqlite3.Error, sqlite3.Warning) as error:
            raise Error("no-such-table" if str(error).startswith("no such table") else "syntax", str(error)) from None
        return SimpleNamespace(columns=[column[0] for column in cursor.description or ()], rows=rows)


class Transaction(Session):
    _is_open = True

    def query(self, statement: str, parameters: list[Value]) -> SimpleNamespace:
        if not self._is_open:
            raise Error("rolled-back", "the transaction has ended")
        try:
            return super().query(statement, parameters)
        except Error:
            self.roll_back()
            raise

    def commit(self) -> None:
        self.query("COMMIT", [])
        state.published += state.uncommitted or []
        state.outbox = state.draft or state.outbox
        self._end()

    def roll_back(self) -> None:
        if self._is_open:
            self.database.rollback()
            self._end()

    def _end(self) -> None:
        self._is_open = False
        state.uncommitted = state.draft = None
        catch_up()


class Connection(Session):
    @staticmethod
    def open(name: str) -> "Connection":
        if name not in state.databases:
            state.databases[name] = sqlite3.connect(":memory:", isolation_level=None)
            state.databases[name].execute("PRAGMA foreign_keys = ON")
        return Connection(state.databases[name])

    def query(self, statement: str, parameters: list[Value]) -> SimpleNamespace:
        if self.database.in_transaction:
            raise Error("busy", "a transaction is open on this database: run the statement in it")
        return super().query(statement, parameters)

    def begin(self) -> Transaction:
        self.query("BEGIN", [])
        if state.has_outbox and state.uncommitted is None:
            state.uncommitted = []
            state.draft = Tables(list(state.outbox.sent), dict(state.outbox.scheduled))
        return Transaction(self.database)
