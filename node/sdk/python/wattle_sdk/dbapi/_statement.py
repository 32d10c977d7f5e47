"""Rewrites `?` and `:name` to `$1`, which every backend accepts.

A connection does not know its backend. Most statements mean the same in SQLite and in PostgreSQL, so only for the
others must it ask.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import lru_cache
from itertools import count, pairwise
from typing import Any, NamedTuple

from .._tokens import Dialect, Token, tokens
from ._errors import ProgrammingError
from ._types import adapt

Parameters = Sequence[Any] | Mapping[str, Any]

_CHANGES = "insert", "update", "delete", "replace", "merge"
_VERBS = "select", "values", *_CHANGES


class Statement(NamedTuple):
    text: str
    verb: str
    has_returning: bool
    names: tuple[str, ...] = ()  # of `$1`, `$2` and so on, if the parameters have names

    @property
    def is_change(self) -> bool:
        return self.verb in _CHANGES


def prepare(operation: str, parameters: Parameters, dialect: Callable[[], Dialect]) -> tuple[Statement, list[Any]]:
    """Returns the statement and its values."""
    if isinstance(parameters, str | bytes):
        raise ProgrammingError("invalid", "the parameters must be a tuple, a list or a dict: write `(value,)`")
    given = frozenset(parameters) if isinstance(parameters, Mapping) else len(parameters)
    readings = _read_in_each_dialect(operation, given)
    statement = readings["sqlite" if readings["sqlite"] == readings["postgres"] else dialect()]
    if isinstance(statement, str):
        raise ProgrammingError("invalid", statement)

    try:
        values = [parameters[name] for name in statement.names] if isinstance(parameters, Mapping) else parameters
    except KeyError as error:
        raise ProgrammingError("invalid", f"the parameter {error} has no value") from None
    return statement, [adapt(value) for value in values]


@lru_cache
def _read_in_each_dialect(operation: str, given: frozenset[str] | int) -> dict[Dialect, Statement | str]:
    """`given` has the parameters' names, or their number. A string says why the statement is invalid."""
    readings: dict[Dialect, Statement | str] = {}
    for dialect in "sqlite", "postgres":
        try:
            readings[dialect] = _read(operation, given, dialect)
        except ProgrammingError as error:
            readings[dialect] = str(error)
    return readings


def _read(operation: str, given: frozenset[str] | int, dialect: Dialect) -> Statement:
    found = list(tokens(operation, dialect))
    if dialect == "postgres":
        found = list(_without_slices(found, frozenset() if isinstance(given, int) else given))
    words = _outer_words(found)
    statement = Statement(operation, _verb(words), "returning" in words)
    if isinstance(given, int):
        return _by_position(statement, found) if given else statement
    return _by_name(statement, found, dialect)


def _without_slices(found: list[Token], names: frozenset[str]) -> Iterator[Token]:
    """Turns the `:n` of PostgreSQL's `a[1:n]` into a word."""
    enclosing = [""]
    previous = Token("symbol", "")
    for token in found:
        text = token.text.lower()
        follows_value = previous.text in (")", "]") or (previous.kind != "symbol" and previous.text.lower() != "array")
        if text in ("(", "[", "case"):
            enclosing.append("subscript" if text == "[" and follows_value else text)
        elif (text in (")", "]") and len(enclosing) > 1) or (text, enclosing[-1]) == ("end", "case"):
            enclosing.pop()
        elif token.kind == "parameter" and text[0] == ":" and enclosing[-1] == "subscript":
            if previous.text == "[" and (name := token.text[1:]) in names:
                why = f"`[:{name}` is ambiguous: write `[(:{name})` for the parameter, or `[: {name}` for a slice"
                raise ProgrammingError("invalid", why)
            if follows_value or previous.text == "[":
                token = Token("word", token.text)
        if token.kind != "blank":
            previous = token
        yield token


def _outer_words(found: list[Token]) -> list[str]:
    """The words outside of parentheses, with `)` in place of each pair."""
    words, depth = [], 0
    for kind, text in found:
        depth += (text == "(") - (text == ")")
        if depth == 0 and (kind == "word" or text == ")"):
            words.append(text.lower())
    return words


def _verb(words: list[str]) -> str:
    """The first word, or the one that follows the tables of `WITH`."""
    if words[:1] != ["with"]:
        return words[0] if words else ""
    return next((word for before, word in pairwise(words) if before == ")" and word in _VERBS), "with")


def _by_position(statement: Statement, found: list[Token]) -> Statement:
    marks = [text for kind, text in found if kind == "parameter"]
    # PostgreSQL has operators with `?`, which a statement can use if it numbers its parameters.
    if "?" not in marks or any(mark[1:].isdigit() for mark in marks):
        return statement
    if named := next((mark for mark in marks if mark != "?"), None):
        raise ProgrammingError("invalid", f"the statement has both `?` and `{named}`: use one kind of parameter")
    numbers = count(1)
    return statement._replace(text="".join(f" ${next(numbers)} " if text == "?" else text for _, text in found))


def _by_name(statement: Statement, found: list[Token], dialect: Dialect) -> Statement:
    numbers: dict[str, int] = {}
    parts = []
    for kind, text in found:
        if kind != "parameter" or (text[0] == "?" and dialect == "postgres"):
            parts.append(text)
        elif text[0] == "?" or text[1:].isdigit():
            raise ProgrammingError("invalid", f"`{text}` has no name: write `:name`, or pass a tuple")
        else:
            parts.append(f" ${numbers.setdefault(text[1:], len(numbers) + 1)}")
    return statement._replace(text="".join(parts), names=tuple(numbers))
