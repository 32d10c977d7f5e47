import sqlite3
from collections.abc import Callable
from dataclasses import dataclass
from types import SimpleNamespace


@dataclass
class Tables:
    """The messages of an outbox."""

    sent: list[SimpleNamespace]
    scheduled: dict[str, SimpleNamespace]


class State:
    """The data of all fakes."""

    def __init__(self) -> None:
        self.clear()

    def clear(self) -> None:
        self.config: dict[str, str] = {}
        self.secrets: dict[str, bytes] = {}
        self.buckets: dict[str, dict[str, tuple[bytes, float]]] = {}  # each value with its deadline
        self.containers: dict[str, dict[str, bytes]] = {}
        self.databases: dict[str, sqlite3.Connection] = {}
        self.responders: dict[str, Callable[[SimpleNamespace], None]] = {}
        self.published: list[SimpleNamespace] = []
        self.uncommitted: list[SimpleNamespace] | None = None
        self.outbox = Tables([], {})
        self.draft: Tables | None = None  # the outbox as the open transaction sees it
        self.handling: SimpleNamespace | None = None
        self.origin_app: str | None = None
        self.has_outbox = False
        self.sequence = 0
        self.now_ms = 0


state = State()
