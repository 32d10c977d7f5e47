"""Sets up and inspects the fakes. Call `reset` before each test."""

import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

from . import _http
from ._fakes import migrations, outbox, sql
from ._fakes.state import Client, state
from ._host import to_bytes
from ._http import Request as Request
from ._http import Response as Response
from .messages import Message, Outcome, _lift, _lift_outcome
from .websockets import Connection as WebSocket


def reset() -> None:
    """Empties all fakes."""
    sql.close_databases()
    state.clear()


def set_config(name: str, value: str) -> None:
    state.config[name] = value


def set_secret(name: str, value: str | bytes) -> None:
    state.secrets[name] = to_bytes(value)


def advance(seconds: float) -> None:
    """Advances the clock by which keys and messages expire, and messages become due. It stands still otherwise."""
    state.now_ms += round(seconds * 1000)
    outbox.catch_up()


def use_outbox() -> None:
    """Makes durable messages commit and roll back with the open transaction, as `outbox` in the manifest does."""
    state.has_outbox = True


def published() -> list[Message]:
    """Takes the messages that were published since the last call."""
    taken, state.published = state.published, []
    return [_lift(message) for message in taken]


def sent() -> list[tuple[str, Message]]:
    """Takes the messages that were sent to one site since the last call, each with that site."""
    taken = [one for one in state.outbox.sent if not one.is_taken]
    for one in taken:
        one.is_taken = True
    return [(one.site, _lift(one.message)) for one in taken]


def received(connection: WebSocket) -> list[str | bytes]:
    """Takes the messages that were sent to a WebSocket since the last call."""
    client = state.clients.setdefault(connection.id, Client())
    taken, client.received = client.received, []
    return taken


def set_origin_app(app: str) -> None:
    """Sets the app from which the messages of `deliver` come."""
    state.origin_app = app


def deliver(handler: Callable[[Message], None], message: Message, origin: str) -> Outcome:
    """Passes a message from the site `origin` to a handler.

    The outcome is `handled`, `parked` after a rejection, or `waiting` after any other exception. If the message is one
    of `sent`, its sender sees that outcome too. If it has expired, the handler is not called.
    As on a node, a transaction that the handler leaves open is rolled back.
    """
    found = next((one for one in state.outbox.sent if _lift(one.message).id == message.id), None)
    if found is not None and isinstance(found.outcome, outbox.MessageOutcome_Expired):
        return _lift_outcome(found.outcome)
    handling = state.handling = SimpleNamespace(origin=origin, rejection=None)
    case: object = outbox.MessageOutcome_Handled()
    try:
        with sql.call():
            handler(message)
    except Exception:
        case = outbox.MessageOutcome_Waiting()
    state.handling = None
    if handling.rejection is not None:
        case = outbox.MessageOutcome_Parked(handling.rejection)
    if found is not None:
        found.outcome = case
    return _lift_outcome(case)


def respond(subject: str, handler: Callable[[Message], None]) -> None:
    """Passes the requests on `subject` to a message handler."""
    state.responders[subject] = sql.call()(lambda message: handler(_lift(message)))


@contextmanager
def serve_http(server: Callable[[Request], Response]) -> Iterator[list[Request]]:
    """Passes all requests of `urllib` and `http.client` in the block to a function, and yields the list of them.

    The function may raise an `OSError`, such as `ConnectionRefusedError`.
    """
    requests: list[Request] = []

    def send(request: Request, _timeout: float | None) -> Response:
        requests.append(request)
        try:
            return server(request)
        except TimeoutError as error:
            raise _http.ResponseTimeout(*error.args) from error

    with ExitStack() as patches:
        patches.enter_context(mock.patch.dict(os.environ, no_proxy="*"))
        for owner, name, method in _http.replacements(send):
            patches.enter_context(mock.patch.object(owner, name, method))
        yield requests


def migrate(folder: str | Path, database: str = "default") -> None:
    """Applies the migrations in a folder, and those in a subfolder to the database of its name."""
    for name, script in migrations.scripts(Path(folder), database):
        sql.Connection.open(name).database.executescript(script + "\n; PRAGMA foreign_keys = ON")
