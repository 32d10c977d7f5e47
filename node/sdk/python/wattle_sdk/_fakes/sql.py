"""SQLite in memory, with a node's rules for parameters, transactions and errors."""

import math
import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from types import SimpleNamespace
from weakref import WeakSet

from .._error import Error
from .._tokens import tokens
from .control import Control, parse
from .counters import Counters
from .outbox import catch_up
from .state import state

# The savepoint that stands for the statement BEGIN inside a transaction from the function `begin`.
_BLOCK = "wattle_block"

# The sessions that the test has used, followed by those of each call that is being handled, innermost last.
_used: list["WeakSet[Session]"] = [WeakSet()]


@dataclass
class Value:
    value: object = None


Value_Null = Value_Boolean = Value_Integer = Value_Real = Value_Text = Value_Blob = Value


class Open:
    """An open transaction, with its changes to the outbox."""

    def __init__(self, database: sqlite3.Connection) -> None:
        _run_alone(database, "BEGIN", [])
        self._database = database
        self._changes = state.uncommitted[database] = []
        self.savepoints: list[tuple[str, int]] = []  # each with the number of changes before it

    def run(self, statement: str, parameters: list[Value]) -> SimpleNamespace:
        if not self._is_alive():
            raise Error("rolled-back", "the transaction was rolled back: end it, and begin again")
        try:
            return _run(self._database, statement, parameters)
        finally:
            if not self._database.in_transaction:  # after `OR ROLLBACK`
                self._forget()

    def control_savepoint(self, control: Control) -> None:
        verb = control.kind.replace("-", " ")
        self.run(f"{verb} [{control.name}]", [])
        if control.kind == "savepoint":
            self.savepoints.append((control.name, len(self._changes)))
            return
        while self.savepoints[-1][0] != control.name:
            self.savepoints.pop()
        if control.kind == "release":
            self.savepoints.pop()
        else:
            del self._changes[self.savepoints[-1][1] :]

    def end(self, commit: bool) -> None:
        """Ends the transaction, even if the commit fails."""
        try:
            if commit:
                self.run("COMMIT", [])
                for change in self._changes:
                    change(state.outbox)
        finally:
            if self._is_alive():
                self._database.rollback()
                self._forget()
            catch_up()

    def _is_alive(self) -> bool:
        return state.uncommitted.get(self._database) is self._changes

    def _forget(self) -> None:
        del state.uncommitted[self._database]


class Session:
    def __init__(self, name: str, counters: Counters, transaction: Open | None = None) -> None:
        self._name, self._counters, self._open = name, counters, transaction
        _used[-1].add(self)

    @property
    def database(self) -> sqlite3.Connection:
        """Found anew at each use, because a top-level session outlives `testing.reset`."""
        if self._name not in state.databases:
            state.databases[self._name] = sqlite3.connect(":memory:", isolation_level=None)
            state.databases[self._name].execute("PRAGMA foreign_keys = ON")
        return state.databases[self._name]

    def __del__(self) -> None:
        # The garbage collector may run on a thread that SQLite refuses.
        with suppress(sqlite3.Error):
            self._end(commit=False)

    def execute(self, statement: str, parameters: list[Value]) -> int:
        return int(self.query(statement, parameters).changed)

    def query(self, statement: str, parameters: list[Value]) -> SimpleNamespace:
        _used[-1].add(self)
        if control := parse(statement, bool(parameters)):
            self._control(control)
            return SimpleNamespace(columns=[], types=[], rows=[], changed=0)
        run = self._open.run if self._open else partial(_run_alone, self.database)
        with self._counters.lent_to(self.database):
            before = self._counters.total_changes
            answer = run(statement, parameters)
        answer.changed = 0 if self._counters.total_changes == before else self._counters.changes
        return answer

    def _control(self, control: Control) -> None:
        raise NotImplementedError

    def _end(self, commit: bool) -> None:
        transaction, self._open = self._open, None
        if transaction:
            transaction.end(commit)


class Connection(Session):
    _began_with_savepoint = False

    @staticmethod
    def open(name: str) -> "Connection":
        return Connection(name, Counters())

    def begin(self) -> "Transaction":
        return Transaction(self._name, self._counters, self._begin())

    def _begin(self) -> Open:
        if self._open:
            raise Error("refused", "a transaction is already open on this connection: end it first, or use SAVEPOINT")
        return Open(self.database)

    def _control(self, control: Control) -> None:
        if control.kind == "begin" or (control.kind == "savepoint" and not self._open):
            self._open = self._begin()
            self._began_with_savepoint = control.kind == "savepoint"
        if not self._open:
            if control != Control("rollback"):
                raise Error("refused", "no transaction is open on this connection: run BEGIN first")
        elif control.kind in ("commit", "rollback"):
            self._end(commit=control.kind == "commit")
            if control.is_chained:
                self._control(Control("begin"))
        elif control.name:
            self._open.control_savepoint(control)
            if self._began_with_savepoint and not self._open.savepoints:
                self._end(commit=True)


class Transaction(Session):
    _is_in_block = False

    def query(self, statement: str, parameters: list[Value]) -> SimpleNamespace:
        self._require_open()
        try:
            return super().query(statement, parameters)
        except Error:
            self.roll_back()
            raise

    def commit(self) -> None:
        self._require_open()
        self._end(commit=True)

    def roll_back(self) -> None:
        self._end(commit=False)

    def _require_open(self) -> Open:
        if not self._open:
            raise Error("rolled-back", "the transaction has ended")
        return self._open

    def _control(self, control: Control) -> None:
        transaction = self._require_open()
        if control.name:
            transaction.control_savepoint(control)
            return
        if self._is_in_block == (control.kind == "begin"):
            raise Error("refused", "inside a transaction, each BEGIN must be followed by one COMMIT or ROLLBACK")
        if control.kind == "rollback":
            transaction.control_savepoint(Control("rollback-to", _BLOCK))
        if control.kind != "begin":
            transaction.control_savepoint(Control("release", _BLOCK))
        self._is_in_block = control.kind == "begin" or control.is_chained
        if self._is_in_block:
            transaction.control_savepoint(Control("savepoint", _BLOCK))


@contextmanager
def call() -> Iterator[None]:
    """A call to a handler, at whose end a node rolls back the transactions that it has left open."""
    _used.append(WeakSet())
    try:
        yield
    finally:
        _roll_back(_used.pop())


def close_databases() -> None:
    for sessions in _used:
        _roll_back(sessions)
    for database in state.databases.values():
        database.close()


def _roll_back(sessions: "WeakSet[Session]") -> None:
    for session in list(sessions):
        session._end(commit=False)


def _run_alone(database: sqlite3.Connection, statement: str, parameters: list[Value]) -> SimpleNamespace:
    if database.in_transaction:
        raise Error("busy", "a transaction is open on this database: run the statement in it")
    return _run(database, statement, parameters)


def _run(database: sqlite3.Connection, statement: str, parameters: list[Value]) -> SimpleNamespace:
    for number, parameter in enumerate(parameters, 1):
        if isinstance(parameter.value, float) and math.isnan(parameter.value):
            why = f"the parameter ${number} is NaN, which SQLite would turn into NULL: pass None or a string"
            raise Error("syntax", why)
    try:
        cursor = database.execute("".join(_numbered(statement)), [parameter.value for parameter in parameters])
        rows = [[Value(value) for value in row] for row in cursor]
    except sqlite3.IntegrityError as error:
        raise Error("constraint", str(error)) from None
    except (sqlite3.Error, sqlite3.Warning) as error:
        raise Error("no-such-table" if str(error).startswith("no such table") else "syntax", str(error)) from None
    columns = [column[0] for column in cursor.description or ()]
    # `sqlite3` does not report the declared types.
    return SimpleNamespace(columns=columns, types=[""] * len(columns), rows=rows)


def _numbered(statement: str) -> Iterator[str]:
    """Writes each parameter as `?2`. SQLite would number `$2` in the order of appearance, like a name."""
    places: dict[str, int] = {}
    last = 0
    parts = tokens(statement, "sqlite")
    is_after_name = False
    for kind, text in parts:
        if text == "::" and is_after_name:
            next(parts, None)  # To SQLite, a cast in PostgreSQL's style is part of the name.
            continue
        is_after_name = kind == "parameter" and text[0] != "?"
        if kind == "parameter":
            place = places.setdefault(text, last + 1) if is_after_name else int(text[1:] or last + 1)
            last = max(last, place)
            text = f"?{text[1:] if text[1:].isdigit() else place}"
        yield text
