#!/usr/bin/env python3
"""SQL databases over a Python DB-API driver. This example uses `sqlite3`; other drivers work the same way."""

import os
import re
import sqlite3

from wattle_provider import Databases, Error, Transaction, serve

# One more than the limit, so that the node reports an oversized result.
MAX_ROWS = 100_001

# String literals, quoted names, and parameters.
TOKENS = re.compile(r"""'[^']*'|"([^"]*)"|\$(\d+)""")

sqlite3.register_converter("boolean", lambda value: value != b"0")


class Files(Databases):
    def __init__(self, folder: str):
        self.folder = folder

    def begin(self, database: str) -> "Open":
        # The node rejects names that could be paths.
        path = os.path.join(self.folder, database + ".sqlite")
        return Open(sqlite3.connect(path, detect_types=sqlite3.PARSE_DECLTYPES, check_same_thread=False))


class Open(Transaction):
    def __init__(self, connection: sqlite3.Connection):
        self.connection = connection
        connection.executescript("PRAGMA journal_mode = WAL; PRAGMA foreign_keys = ON; BEGIN")

    def query(self, statement: str, parameters: list) -> tuple:
        cursor = self.run(statement, parameters)
        return [column[0] for column in cursor.description or []], cursor.fetchmany(MAX_ROWS)

    def execute(self, statement: str, parameters: list) -> int:
        return max(self.run(statement, parameters).rowcount, 0)

    def run(self, statement: str, parameters: list) -> sqlite3.Cursor:
        try:
            return self.connection.execute(TOKENS.sub(in_sqlite, statement), parameters)
        except (sqlite3.Error, sqlite3.Warning) as error:
            raise Error(kind_of(error), str(error)) from error

    def commit(self) -> None:
        self.connection.commit()
        self.connection.close()

    def roll_back(self) -> None:
        self.connection.close()


def in_sqlite(token) -> str:
    name, number = token.groups()
    if number:
        return "?" + number
    # SQLite treats an unknown name in double quotes as a string literal.
    return "`%s`" % name.replace("`", "``") if name else token[0]


def kind_of(error: Exception) -> str:
    if isinstance(error, sqlite3.IntegrityError):
        return "constraint"
    for words, kind in [("no such table", "no-such-table"), ("is locked", "busy"), ("disk", "other")]:
        if words in str(error):
            return kind
    return "syntax"


if __name__ == "__main__":
    serve(lambda welcome: Files(welcome["folder"]))
