"""Splits an SQL statement into tokens, by the lexical rules of SQLite or of PostgreSQL."""

import re
from collections.abc import Iterator
from typing import Literal, NamedTuple

Dialect = Literal["sqlite", "postgres"]

# To both databases, every character beyond ASCII is a letter.
_LETTER = r"(?:\w|[^\0-\x7f])"
_WORD = rf"(?:{_LETTER}|\$)+"
_PATTERNS = {
    "sqlite": re.compile(
        r"(?P<blank>[ \t-\r]+|--[^\n]*|/\*.*?(?:\*/|\Z))"
        r"""|(?P<quoted>'[^']*'|"[^"]*"|`[^`]*`|\[[^]]*\])"""
        rf"|(?P<parameter>\?\d*|[:@$]{_WORD})|(?P<word>{_WORD})|(?P<symbol>::|.)",
        re.ASCII | re.DOTALL,
    ),
    # PostgreSQL itself knows only `$1`. Its `?` may also be an operator, and `:name` the end of a slice.
    "postgres": re.compile(
        r"(?P<blank>[ \t-\r]+|--[^\n\r]*|/\*)"
        rf"""|(?P<quoted>[eE]'(?:[^'\\]|\\.|'')*'|'[^']*'|"[^"]*"|(?P<tag>\$(?!\d){_LETTER}*\$).*?(?P=tag))"""
        rf"|(?P<parameter>\?\d*|\$\d+|:(?!\d){_WORD})|(?P<word>{_WORD})|(?P<symbol>::|.)",
        re.ASCII | re.DOTALL,
    ),
}
_COMMENT_MARK = re.compile(r"/\*|\*/")


class Token(NamedTuple):
    kind: str  # `blank` (also a comment), `quoted`, `parameter`, `word` or `symbol`
    text: str


def tokens(statement: str, dialect: Dialect) -> Iterator[Token]:
    """Together they are the whole statement. The database reports a quote that does not end."""
    start = 0
    while found := _PATTERNS[dialect].match(statement, start):
        end = _end_of_nested_comment(statement, start) if found[0] == "/*" else found.end()
        yield Token(found.lastgroup or "", statement[start:end])
        start = end


def _end_of_nested_comment(statement: str, start: int) -> int:
    depth = 0
    for mark in _COMMENT_MARK.finditer(statement, start):
        depth += 1 if mark[0] == "/*" else -1
        if depth == 0:
            return mark.end()
    return len(statement)
