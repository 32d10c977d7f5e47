"""Recognizes the statements that control a transaction, as a node does."""

import re
from typing import Literal, NamedTuple

from .._error import Error
from .._tokens import tokens

_NAME = r"""(?P<name>[\w$]+|"(?:[^"]|"")*"|'(?:[^']|'')*'|`[^`]*`|\[[^]]*\])"""
_NOISE = r"(?: (?:transaction|work))?"
_CHAIN = r"(?: and (?:no chain|(?P<chain>chain)))?"

Kind = Literal["begin", "commit", "rollback", "savepoint", "release", "rollback-to"]

_FORMS: dict[Kind, str] = {
    "begin": rf"begin(?: (?:deferred|immediate|exclusive))?{_NOISE}|start transaction",
    "commit": rf"(?:commit|end){_NOISE}{_CHAIN}",
    "rollback": rf"(?:rollback|abort){_NOISE}{_CHAIN}",
    "savepoint": rf"savepoint ?{_NAME}",
    "release": rf"release(?: savepoint)? ?{_NAME}",
    "rollback-to": rf"rollback{_NOISE} to(?: savepoint)? ?{_NAME}",
}


class Control(NamedTuple):
    kind: Kind
    name: str = ""  # of the savepoint, in lower case and without quotes
    is_chained: bool = False


def parse(statement: str, has_parameters: bool) -> Control | None:
    """Returns None for an ordinary statement."""
    code = "".join(" " if kind == "blank" else text for kind, text in tokens(statement, "sqlite"))
    text = " ".join(code.lower().split()).strip("; ")
    if re.match(r"(prepare transaction|commit prepared|rollback prepared)\b", text):
        raise Error("refused", "two-phase commit is not supported: use COMMIT or ROLLBACK")
    if not re.match(r"(begin|start transaction|commit|end|rollback|abort|savepoint|release)\b", text):
        return None
    if has_parameters:
        raise Error("syntax", "a transaction statement takes no parameters")
    for kind, form in _FORMS.items():
        if found := re.fullmatch(form, text):
            parts = found.groupdict()
            return Control(kind, parts.get("name", "").strip("\"'`[]"), bool(parts.get("chain")))
    raise Error("syntax", f"SQLite has no such transaction statement, and runs statements one by one: {statement}")
