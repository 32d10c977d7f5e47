"""SQLAlchemy on the component's SQLite databases."""

from types import SimpleNamespace
from typing import Any

import sqlalchemy
from sqlalchemy.dialects import registry
from sqlalchemy.dialects.sqlite.base import SQLiteDialect
from sqlalchemy.pool import NullPool

from . import dbapi

# SQLAlchemy selects its features before it connects. Every node has them all, and the fakes need this version too.
_SQLITE_VERSION = 3, 35, 0


def create_engine(database: str = "default", **options: Any) -> Any:
    """Returns an `Engine`, which top-level code may create. The options are those of `sqlalchemy.create_engine`."""
    # Opening a connection costs nothing, and a pool would wait for threads that the engine lacks.
    return sqlalchemy.create_engine(f"sqlite+wattle:///{database}", **{"poolclass": NullPool, **options})


class Dialect(SQLiteDialect):  # type: ignore[misc]
    driver = "wattle"
    default_paramstyle = "qmark"
    supports_statement_cache = True

    @classmethod
    def import_dbapi(cls) -> object:
        return SimpleNamespace(
            **{name: getattr(dbapi, name) for name in dbapi.__all__}, sqlite_version_info=_SQLITE_VERSION
        )

    def create_connect_args(self, url: Any) -> tuple[list[str], dict[str, object]]:
        return [url.database or "default"], {}

    def get_isolation_level_values(self, connection: dbapi.Connection) -> list[str]:
        return ["AUTOCOMMIT", "SERIALIZABLE"]

    def get_isolation_level(self, connection: dbapi.Connection) -> str:
        return "SERIALIZABLE"

    def set_isolation_level(self, connection: dbapi.Connection, level: str) -> None:
        connection.autocommit = level == "AUTOCOMMIT"

    def _get_server_version_info(self, connection: object) -> tuple[int, ...]:
        return _SQLITE_VERSION


registry.register("sqlite.wattle", __name__, "Dialect")
