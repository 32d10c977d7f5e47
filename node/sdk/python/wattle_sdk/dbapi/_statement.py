"""Rewrites `?` and `:name` to `$1`, which every backend accepts."""

import re
from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Any, NamedTuple

from ._errors import ProgrammingError
from ._types import adapt

Parameters = Sequence[Any] | Mapping[str, Any]

# Literals, quoted names, comments and casts, in which nothing is a parameter or a keyword.
_OPAQUE = (
    r"""\b[eE]'(?:[^'\\]|\\.|'')*'|'[^']*'|"[^"]*"|`[^`]*`|--[^\n]*|/\*.*?\*/|::"""
    r"|(?<![\w$])(?P<tag>\$(?:[^\W\d]\w*)?\$).*?(?P=tag)"
)
_TOKEN = re.compile(rf"{_OPAQUE}|(?P<mark>\?)|:(?P<name>[^\W\d]\w*)", re.DOTALL)
_NOT_CODE = re.compile(_OPAQUE, re.DOTALL)

_CHANGES = "insert", "update", "delete", "replace", "merge"
_VERBS = "select", "values", *_CHANGES


class Statement(NamedTuple):
    text: str
    values: list[Any]
    verb: str
    has_returning: bool

    @property
    def is_change(self) -> bool:
        return self.verb in _CHANGES


def prepare(operation: str, parameters: Parameters) -> Statement:
    if isinstance(parameters, str | bytes):
        raise ProgrammingError("invalid", "the parameters must be a tuple, a list or a dict: write `(value,)`")
    code = _NOT_CODE.sub(" ", operation).lower()
    words = _outer_words(code)
    if isinstance(parameters, Mapping):
        text, values = _by_name(operation, parameters)
    else:
        # PostgreSQL has operators with `?`, which a statement can use if it numbers its parameters.
        is_numbered = not parameters or re.search(r"[$?]\d", code)
        text, values = operation if is_numbered else _by_position(operation), list(parameters)
    return Statement(text, [adapt(value) for value in values], _verb(words), "returning" in words)


def _outer_words(code: str) -> list[str]:
    """The words outside of parentheses, with `)` in place of each pair."""
    words, depth = [], 0
    for token in re.findall(r"\w+|[()]", code):
        depth += (token == "(") - (token == ")")
        if depth == 0:
            words.append(token)
    return words


def _verb(words: list[str]) -> str:
    """The first word, or the one that follows the tables of `WITH`."""
    if words[:1] != ["with"]:
        return words[0] if words else ""
    return next((word for before, word in pairwise(words) if before == ")" and word in _VERBS), "with")


def _by_position(operation: str) -> str:
    numbers = iter(range(1, len(operation) + 1))
    return _TOKEN.sub(lambda token: f" ${next(numbers)} " if token["mark"] else token[0], operation)


def _by_name(operation: str, parameters: Mapping[str, Any]) -> tuple[str, list[Any]]:
    numbers: dict[str, int] = {}

    def number(token: re.Match[str]) -> str:
        return f" ${numbers.setdefault(token['name'], len(numbers) + 1)}" if token["name"] else token[0]

    text = _TOKEN.sub(number, operation)
    try:
        return text, [parameters[name] for name in numbers]
    except KeyError as error:
        raise ProgrammingError("invalid", f"the parameter {error} has no value") from None
