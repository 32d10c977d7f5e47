from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any

from .. import _error, sql
from .._host import call
from .._tokens import Dialect
from ._errors import Error, InterfaceError, ProgrammingError, convert
from ._statement import Parameters, Statement, prepare

Row = tuple[Any, ...]
Column = tuple[str, str, None, None, None, None, None]


class Connection:
    """A connection. Its first statement begins a transaction, unless `autocommit` is set.

    As a context manager it commits, or rolls back after an exception, and stays open.
    """

    def __init__(self, database: str, *, autocommit: bool) -> None:
        self._autocommit = autocommit
        self._name = database
        self._session: Any = None
        self._has_begun = False
        self._is_closed = False
        self._inserts = 0
        self._dialect: Dialect | None = None

    @property
    def autocommit(self) -> bool:
        """Setting it to `True` commits the open transaction, as in `sqlite3`."""
        return self._autocommit

    @autocommit.setter
    def autocommit(self, value: bool) -> None:
        if value:
            self.commit()
        self._autocommit = value

    def cursor(self) -> "Cursor":
        self._check_open()
        return Cursor(self)

    def execute(self, operation: str, parameters: Parameters = ()) -> "Cursor":
        """Runs a statement on a new cursor."""
        return self.cursor().execute(operation, parameters)

    def commit(self) -> None:
        has_begun, self._has_begun = self._has_begun, False
        self._control("COMMIT", may_be_refused=not has_begun)

    def rollback(self) -> None:
        self._has_begun = False
        self._control("ROLLBACK")

    def close(self) -> None:
        """Rolls back what is not committed."""
        try:
            if not self._is_closed:
                self.rollback()
        finally:
            self._session, self._is_closed = None, True

    def __enter__(self) -> "Connection":
        return self

    def __exit__(self, kind: object, *_error: object) -> None:
        if kind is None:
            self.commit()
        else:
            self.rollback()

    def _begin(self) -> None:
        if not self.autocommit:
            # The end of a call rolls back, and a reused instance keeps this object. So only the node knows whether
            # the transaction is still open, and it refuses a second BEGIN without asking the database.
            self._open()
            self._control("BEGIN", may_be_refused=self._has_begun)
            self._has_begun = True

    def _control(self, statement: str, *, may_be_refused: bool = False) -> None:
        self._check_open()
        try:
            if self._session is not None:
                self._run("execute", statement, [])
        except Error as error:
            if error.kind != "refused" or not may_be_refused:
                raise

    def _find_dialect(self) -> Dialect:
        if self._dialect is None:
            # Only PostgreSQL nests comments. A query that failed there would end the transaction.
            answer = self._run("query", "SELECT 1 /* /* */ + 1 -- */", [])
            self._dialect = "postgres" if answer.rows[0][0].value == 1 else "sqlite"
        return self._dialect

    def _run(self, method: str, statement: str, values: list[Any]) -> Any:
        function = getattr(self._open(), method)
        try:
            return call(function, statement, [sql._lower(value) for value in values])
        except _error.Error as error:
            raise convert(error) from None

    def _open(self) -> Any:
        self._check_open()
        try:
            self._session = self._session or call(sql._wit.Connection.open, self._name)
        except _error.Error as error:
            raise convert(error) from None
        return self._session

    def _check_open(self) -> None:
        if self._is_closed:
            raise InterfaceError("invalid", "the connection is closed")


class Cursor:
    """Runs statements, and holds all rows of the last one."""

    description: tuple[Column, ...] | None
    rowcount: int
    _rows: Iterator[Row] | None
    _insert: int | None  # its number among those of the connection
    _row_id: int | None

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.arraysize = 1
        self._is_closed = False
        self._clear()

    def execute(self, operation: str, parameters: Parameters = ()) -> "Cursor":
        return self.executemany(operation, [parameters])

    def executemany(self, operation: str, seq_of_parameters: Iterable[Parameters]) -> "Cursor":
        self._check_open()
        self._clear()
        self.connection._begin()
        dialect = self.connection._find_dialect
        results = [self._run(*prepare(operation, parameters, dialect)) for parameters in seq_of_parameters]
        self.rowcount = -1 if any(count < 0 for count, _ in results) else sum(count for count, _ in results)
        if any(rows is not None for _, rows in results):
            self._rows = (row for _, rows in results for row in rows or ())
        return self

    @property
    def lastrowid(self) -> int | None:
        """The id of the row that the last statement has inserted. Only SQLite has it; `RETURNING` works everywhere."""
        if self._row_id is None and self._insert is not None:
            if self._insert != self.connection._inserts:
                raise InterfaceError("invalid", "read `lastrowid` before the connection's next INSERT")
            self._row_id = self.connection._run("query", "SELECT last_insert_rowid()", []).rows[0][0].value
        return self._row_id

    def fetchone(self) -> Row | None:
        return next(self, None)

    def fetchmany(self, size: int | None = None) -> list[Row]:
        return list(islice(self, self.arraysize if size is None else size))

    def fetchall(self) -> list[Row]:
        return list(self)

    def setinputsizes(self, sizes: object) -> None:
        """Does nothing, as PEP 249 allows."""

    def setoutputsize(self, size: int, column: int | None = None) -> None:
        """Does nothing, as PEP 249 allows."""

    def close(self) -> None:
        self._rows, self._is_closed = None, True

    def __iter__(self) -> "Cursor":
        return self

    def __next__(self) -> Row:
        self._check_open()
        if self._rows is None:
            raise ProgrammingError("invalid", "there are no rows to fetch: run a query first")
        return next(self._rows)

    def __enter__(self) -> "Cursor":
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()

    def _clear(self) -> None:
        self.rowcount = -1
        self.description = self._rows = self._insert = self._row_id = None

    def _run(self, statement: Statement, values: list[Any]) -> tuple[int, list[Row] | None]:
        """Returns the row count, and the rows of a query. The contract's functions report only one of the two."""
        rows = None
        is_insert = statement.verb in ("insert", "replace")
        # Even one that fails can change the database's last id.
        self.connection._inserts += is_insert
        if statement.is_change and not statement.has_returning:
            count = self.connection._run("execute", statement.text, values)
        else:
            answer = self.connection._run("query", statement.text, values)
            rows = [tuple(getattr(cell, "value", None) for cell in cells) for cells in answer.rows]
            columns = zip(answer.columns, answer.types, strict=True)
            self.description = tuple((*column, None, None, None, None, None) for column in columns) or None
            count = len(rows) if answer.columns or statement.is_change or statement.verb == "select" else -1
        # In `executemany`, a later set of parameters may insert nothing.
        if is_insert and (count > 0 or self._insert is not None):
            self._insert = self.connection._inserts
        return count, rows

    def _check_open(self) -> None:
        self.connection._check_open()
        if self._is_closed:
            raise InterfaceError("invalid", "the cursor is closed")
