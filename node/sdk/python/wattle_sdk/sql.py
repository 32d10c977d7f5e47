"""SQL databases. Parameters are `$1`, `$2` and so on."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import date
from decimal import Decimal
from typing import Any, TypeVar

from ._error import Error
from ._host import Interface, call
from ._rows import decoder

_wit = Interface("wattle:sql/database@0.1.0", "sql")

T = TypeVar("T")
Parameter = bool | int | float | str | bytes | Decimal | date | None


class Executor:
    """A database or a transaction, which runs statements."""

    def __init__(self, session: Any) -> None:
        self._session = session

    def execute(self, statement: str, *parameters: Parameter) -> int:
        """Runs a statement, and returns the number of rows that it has inserted, changed or deleted."""
        return int(call(self._session.execute, statement, [_lower(value) for value in parameters]))

    def query(self, row: type[T], statement: str, *parameters: Parameter) -> list[T]:
        """Returns all rows, as a dataclass or named tuple, a `tuple`, a `dict`, or the type of the only column."""
        answer = call(self._session.query, statement, [_lower(value) for value in parameters])
        if not answer.rows:
            return []
        decode = decoder(row, answer.columns)
        return [decode([getattr(cell, "value", None) for cell in cells]) for cells in answer.rows]

    def query_one(self, row: type[T], statement: str, *parameters: Parameter) -> T:
        """Returns the only row. Any other number of rows is an error."""
        rows = self.query(row, statement, *parameters)
        if len(rows) != 1:
            raise Error("invalid" if rows else "not-found", f"expected one row, but got {len(rows)}: {statement}")
        return rows[0]


class Database(Executor):
    """A connection, on which each statement is its own transaction."""

    def __init__(self, name: str = "default") -> None:
        super().__init__(call(_wit.Connection.open, name))

    @contextmanager
    def transaction(self) -> Iterator[Executor]:
        """A transaction, which commits if the block raises nothing and no statement has failed."""
        transaction = call(self._session.begin)
        try:
            yield Executor(transaction)
        except BaseException:
            with suppress(Error):
                call(_wit.Transaction.roll_back, transaction)
            raise
        call(_wit.Transaction.commit, transaction)


def _lower(value: Parameter) -> Any:
    match value:
        case None:
            return _wit.Value_Null()
        case bool():
            return _wit.Value_Boolean(value)
        case int() if -(2**63) <= value < 2**63:
            return _wit.Value_Integer(value)
        case float():
            return _wit.Value_Real(value)
        case str():
            return _wit.Value_Text(value)
        case Decimal():
            return _wit.Value_Text(str(value))
        case date():
            return _wit.Value_Text(value.isoformat())
        case bytes():
            return _wit.Value_Blob(value)
    raise Error("invalid", f"this {type(value).__name__} can't be an SQL parameter: pass it as a string")
