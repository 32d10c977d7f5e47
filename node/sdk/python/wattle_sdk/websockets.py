"""WebSockets. The gateway holds each connection, and calls a `Handler` for its events."""

from abc import ABC, abstractmethod
from dataclasses import dataclass, field
from typing import Any, NamedTuple, TypeVar

from ._error import Error
from ._host import Interface, call, export_class, failure, refuse_async, reported, to_bytes

_connections = Interface("wattle:websocket/connections@0.1.0", "websockets")
_types = Interface("wattle:websocket/types@0.1.0", "websockets")


@dataclass(frozen=True)
class Connection:
    """A connection by its id, which is valid on every node. Operations on a closed one fail with `closed`."""

    id: str

    def send(self, message: str | bytes) -> None:
        """Queues a text or binary message at the connection's gateway."""
        call(_connections.send, self.id, _lower(message))

    def close(self, code: int = 1000, reason: str = "") -> None:
        """Closes the connection after its queued messages."""
        if not 0 <= code < 2**16:
            raise Error("invalid", f"{code} is not a close code")
        call(_connections.close, self.id, code, reason)

    def join(self, group: str) -> None:
        call(_connections.join, self.id, group)

    def leave(self, group: str) -> None:
        call(_connections.leave, self.id, group)


@dataclass(frozen=True)
class Request:
    """The request that opens a connection. Header names are in lower case."""

    path: str = "/"
    query: str = ""
    headers: dict[str, str] = field(default_factory=dict)
    protocols: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Accept:
    """Opens the connection. `state` is passed to each later call, and `protocol` is one of the request's."""

    state: str = ""
    protocol: str | None = None


@dataclass(frozen=True)
class Refuse:
    """Responds with an error status and a body."""

    status: int
    reason: str = ""

    def __post_init__(self) -> None:
        if not 400 <= self.status <= 599:
            raise Error("invalid", f"the status of a refusal is 400 to 599, not {self.status}")


class Delivery(NamedTuple):
    """The numbers of connections for which a broadcast was queued, and of gateways that did not respond."""

    connections: int
    missed_gateways: int


class Handler(ABC):
    """The events of a connection. They arrive in order, and each may reach another instance."""

    @abstractmethod
    def open(self, connection: Connection, request: Request) -> Accept | Refuse:
        """Accepts or refuses a connection. An exception gives status 500."""

    @abstractmethod
    def message(self, connection: Connection, state: str, message: str | bytes) -> None:
        """Handles a message. An exception closes the connection."""

    def close(self, connection: Connection, state: str, code: int, reason: str) -> None:  # noqa: B027 (optional)
        """Handles the end of a connection."""


H = TypeVar("H", bound=Handler)


def broadcast(group: str, message: str | bytes) -> Delivery:
    """Queues a message for all connections in a group."""
    delivery = call(_connections.broadcast, group, _lower(message))
    return Delivery(delivery.connections, delivery.missed_gateways)


def handler(implementation: type[H]) -> type[H]:
    """Exports a class of the component's main module. Each event gets a new object of it."""
    refuse_async(implementation.open, implementation.message, implementation.close)

    class Export:
        def on_open(self, connection: str, request: Any) -> Accept:
            # The client must not see the exception's message.
            with reported(lambda _: Refuse(500, "internal error")):
                handshake = implementation().open(Connection(connection), _lift(request))
                if not isinstance(handshake, Accept | Refuse):
                    raise TypeError(f"`open` must return `Accept` or `Refuse`, not {type(handshake).__name__}")
            if isinstance(handshake, Refuse):
                raise failure(handshake)
            return handshake

        def on_message(self, connection: str, state: str, message: Any) -> None:
            with reported():
                implementation().message(Connection(connection), state, message.value)

        def on_close(self, connection: str, state: str, code: int, reason: str) -> None:
            with reported():
                implementation().close(Connection(connection), state, code, reason)

    export_class("wattle:websocket/handler@0.1.0", "websockets", implementation.__module__, Export)
    return implementation


def _lift(raw: Any) -> Request:
    path, _, query = raw.path_with_query.partition("?")
    headers: dict[str, str] = {}
    for name, value in raw.headers:
        earlier = headers[name] + ("; " if name == "cookie" else ", ") if name in headers else ""
        headers[name] = earlier + value.decode("latin-1")
    return Request(path, query, headers, raw.protocols)


def _lower(message: str | bytes) -> object:
    return _types.Message_Text(message) if isinstance(message, str) else _types.Message_Binary(to_bytes(message))
