import sqlite3
from collections.abc import Callable
from dataclasses import dataclass, field
from types import SimpleNamespace


@dataclass
class Tables:
    """The messages of an outbox."""

    durable: list[SimpleNamespace] = field(default_factory=list)
    sent: list[SimpleNamespace] = field(default_factory=list)
    scheduled: dict[str, SimpleNamespace] = field(default_factory=dict)


Change = Callable[[Tables], object]


@dataclass
class Client:
    """The other end of a WebSocket."""

    received: list[str | bytes] = field(default_factory=list)
    groups: set[str] = field(default_factory=set)
    is_closed: bool = False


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
        self.outbox = Tables()
        # What each open transaction will do to the outbox when it commits. Messages join the newest, which is last.
        self.uncommitted: dict[sqlite3.Connection, list[Change]] = {}
        self.clients: dict[str, Client] = {}
        self.handling: SimpleNamespace | None = None
        self.origin_app: str | None = None
        self.has_outbox = False
        self.sequence = 0
        self.now_ms = 0


state = State()
