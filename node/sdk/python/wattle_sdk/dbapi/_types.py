import re
from datetime import date, datetime, time
from typing import Any
from uuid import UUID

Date, Time, Timestamp, Binary = date, time, datetime, bytes
DateFromTicks, TimestampFromTicks = date.fromtimestamp, datetime.fromtimestamp


def TimeFromTicks(ticks: float) -> time:
    return datetime.fromtimestamp(ticks).time()


class _TypeGroup:
    """Equals the names that SQLite and PostgreSQL have for its types, which are the type codes of `description`."""

    def __init__(self, pattern: str) -> None:
        self._pattern = pattern

    def __eq__(self, other: object) -> bool:
        return other is self or (isinstance(other, str) and re.search(self._pattern, other.lower()) is not None)

    def __hash__(self) -> int:
        return hash(self._pattern)


STRING = _TypeGroup("char|clob|text|^name$")
BINARY = _TypeGroup("blob|bytea")
NUMBER = _TypeGroup(r"int(eger|\d)?\b(?<!point)|real|float|double|numeric|decimal")
DATETIME = _TypeGroup("^(date|time)(?!.*range)")
ROWID = _TypeGroup("^(oid|tid)$")


def adapt(value: Any) -> Any:
    """Converts a parameter to a type of `wattle_sdk.sql`."""
    match value:
        case datetime():
            return value.isoformat(" ")  # as `sqlite3` and SQLite's own functions write it, which libraries expect
        case time() | UUID():
            return str(value)
        case bytearray() | memoryview():
            return bytes(value)
    return value
