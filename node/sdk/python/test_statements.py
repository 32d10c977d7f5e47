import unittest
from typing import Any

from wattle_sdk import dbapi
from wattle_sdk._tokens import Dialect
from wattle_sdk.dbapi._statement import Parameters, prepare


class Statements(unittest.TestCase):
    def rewritten(self, dialect: Dialect, operation: str, parameters: Parameters) -> tuple[str, list[Any]]:
        statement, values = prepare(operation, parameters, lambda: dialect)
        return statement.text.replace(" ", ""), values

    def test_sqlite_has_no_parameters_in_its_quoted_names(self) -> None:
        for name in "[ok?]", "[a:n]", "[it's]", "[$1]", "`ok?`", "[--]", "a$1", "/*/*?*/":
            self.assertEqual(self.rewritten("sqlite", f"{name}, ?, '?'", [7]), (f"{name},$1,'?'", [7]))
            self.assertEqual(self.rewritten("sqlite", f"{name}, :n", {"n": 7}), (f"{name},$1", [7]))
        self.assertEqual(self.rewritten("sqlite", r"LIKE e'\', ?, ''", [7]), (r"LIKEe'\',$1,''", [7]))
        self.assertEqual(self.rewritten("sqlite", "@a, :b, $a", {"b": 1, "a": 2}), ("$1,$2,$1", [2, 1]))

    def test_postgresql_has_no_parameters_in_its_slices_strings_and_comments(self) -> None:
        slices = "a[1:n]", "a[m:n]", "a[f(1):n]", "a[1:2][b[1]:n]", "a[:m]", '"a"[1 :n]', "a[CASE WHEN b THEN 1 END:n]"
        for text in *slices, r"E'\':n?'", "$$:n?$$", "$é$?$é$", "/*/**/:n?*/", "a::n", "@n":
            kept = text.replace(" ", "")
            self.assertEqual(self.rewritten("postgres", f"{text}, ?", [7]), (f"{kept},$1", [7]))
            self.assertEqual(self.rewritten("postgres", f"{text}, :n", {"n": 7}), (f"{kept},$1", [7]))
        self.assertEqual(self.rewritten("postgres", "a ? :n", {"n": 7}), ("a?$1", [7]))
        self.assertEqual(self.rewritten("postgres", "a ? $1", [7]), ("a?$1", [7]))

    def test_postgresql_has_parameters_in_brackets(self) -> None:
        self.assertEqual(self.rewritten("postgres", "a[?:?], ARRAY[?]", [1, 2, 3])[0], "a[$1:$2],ARRAY[$3]")
        for text in "ARRAY[:n]", "array[[:n], [:n]]", "a[(:n)]", "a[1 + :n]", "a[1: :n]", "a[CASE WHEN b THEN :n END]":
            expected = text.replace(":n", "$1").replace(" ", "")
            self.assertEqual(self.rewritten("postgres", text, {"n": 7}), (expected, [7]))

    def test_a_statement_that_could_get_the_wrong_value_is_refused(self) -> None:
        cases: list[tuple[Dialect, str, Parameters, str]] = [
            ("postgres", "a[:n]", {"n": 1}, "ambiguous"),
            ("postgres", "$1, :n", {"n": 1}, "has no name"),
            ("sqlite", "?, :n", {"n": 1}, "has no name"),
            ("sqlite", ":n, ?", [1], "one kind"),
        ]
        for dialect, operation, parameters, why in cases:
            self.assertRaisesRegex(dbapi.ProgrammingError, why, self.rewritten, dialect, operation, parameters)

    def test_the_database_is_not_asked_for_its_dialect_if_that_changes_nothing(self) -> None:
        for operation in "SELECT [a b], c[1:2] FROM `d` WHERE e = ?", "UPDATE a SET b = $1::text -- ?":
            prepare(operation, [1], lambda: self.fail("it was asked"))

    def test_the_tables_of_with_and_quoted_names_do_not_decide_what_a_statement_is(self) -> None:
        moved = "WITH moved AS (DELETE FROM a RETURNING *) INSERT INTO b SELECT * FROM moved"
        for operation in moved, "WITH [(] AS (SELECT 1) INSERT INTO [returning] VALUES (1)":
            statement, _ = prepare(operation, (), lambda: "sqlite")
            self.assertEqual((statement.verb, statement.has_returning), ("insert", False))
