"""Converts SQL rows to annotated types."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import fields, is_dataclass
from datetime import date, datetime
from decimal import Decimal
from typing import Any, get_args, get_origin, get_type_hints

from ._error import Error

# By the wanted and the stored type. PostgreSQL returns sums as text, and SQLite booleans as numbers.
_CONVERSIONS: dict[tuple[type, type], Callable[[Any], object]] = {
    (bool, int): {0: False, 1: True}.__getitem__,
    (int, bool): int,
    (int, str): int,
    (float, int): float,
    (float, str): float,
    (Decimal, int): Decimal,
    (Decimal, float): lambda value: Decimal(repr(value)),
    (Decimal, str): Decimal,
    (date, str): date.fromisoformat,
    (datetime, str): datetime.fromisoformat,
}


def decoder(row: Any, columns: list[str]) -> Callable[[list[object]], Any]:
    def index(column: str) -> int:
        if columns.count(column) != 1:
            raise Error("invalid", f"expected one column `{column}` among {columns}: name it with AS")
        return columns.index(column)

    if row is tuple:
        return tuple
    if (get_origin(row) or row) is dict:
        return lambda values: {column: values[index(column)] for column in columns}
    names = [field.name for field in fields(row) if field.init] if is_dataclass(row) else getattr(row, "_fields", None)
    if names:
        hints = get_type_hints(row)
        return lambda values: row(**{name: _convert(name, values[index(name)], hints.get(name, Any)) for name in names})
    is_tuple = get_origin(row) is tuple
    types = get_args(row) if is_tuple else (row,)
    if len(types) != len(columns):
        raise Error("invalid", f"{row} does not match the columns {columns}")
    if is_tuple:
        return lambda values: tuple(map(_convert, columns, values, types))
    return lambda values: _convert(columns[0], values[0], row)


def _convert(column: str, value: object, wanted: Any) -> object:
    options = get_args(wanted) or (wanted,)
    if wanted in (Any, object) or type(value) in options:
        return value
    for option in options:
        with suppress(KeyError, ValueError, ArithmeticError):
            return _CONVERSIONS[option, type(value)](value)
    raise Error("invalid", f"the {type(value).__name__} in column `{column}` can't be read as {wanted}")
