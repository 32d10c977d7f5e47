"""Publishing and handling messages, and request and reply."""

import json
import math
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Any, NamedTuple, NoReturn

from ._error import Error
from ._host import Interface, call, export, to_bytes

_producer = Interface("wattle:messaging/producer@0.1.0", "messages")
_outbox = Interface("wattle:messaging/outbox@0.2.0", "outbox")
_delivery = Interface("wattle:messaging/delivery@0.2.0", "delivery")
_requester = Interface("wattle:requests/requester@0.1.0", "requests")
_responder = Interface("wattle:requests/responder@0.1.0", "requests")


class MessageId(NamedTuple):
    """The id of a durable message, which stays the same across redeliveries."""

    publisher: str
    sequence: int


class Outcome(NamedTuple):
    """The state of a message to one site: `waiting`, `handled`, `parked`, `expired`, `dropped` or `unknown`."""

    state: str
    reason: str | None = None  # of a parked message


@dataclass(frozen=True)
class Message:
    subject: str
    body: bytes
    id: MessageId | None = None

    def text(self) -> str:
        return self.body.decode()

    def json(self) -> Any:
        return json.loads(self.body)


def publish(subject: str, body: str | bytes) -> None:
    """Sends a message to the subscribers that are reachable now, at most once."""
    call(_producer.publish, subject, to_bytes(body))


def publish_durable(subject: str, body: str | bytes) -> MessageId:
    """Stores a message until every group has handled it."""
    stored = call(_producer.publish_durable, subject, to_bytes(body))
    return MessageId(stored.publisher, stored.sequence)


def send(site: str, subject: str, body: str | bytes, *, deadline: datetime | float | None = None) -> MessageId:
    """Stores a message for the subscribers at one site, in the provider's `outbox`. A number is a delay in seconds."""
    stored = call(_outbox.send, _lower_destination(site, deadline), subject, to_bytes(body))
    return MessageId(stored.publisher, stored.sequence)


def outcome(id: MessageId) -> Outcome:
    """The state of a message that `send` has stored, as far as its site has reported it."""
    return _lift_outcome(call(_outbox.outcome, _outbox.MessageId(publisher=id.publisher, sequence=id.sequence)))


def schedule(
    key: str,
    due: datetime | float,
    subject: str,
    body: str | bytes,
    *,
    site: str | None = None,
    deadline: datetime | float | None = None,
) -> None:
    """Stores a message that is published when it is due, and replaces a waiting one with the same key.

    A number is a delay in seconds. That of the deadline counts from the due time.
    """
    if site is None and deadline is not None:
        raise Error("invalid", "only a message to one site has a deadline: pass `site`")
    to = None if site is None else _lower_destination(site, deadline)
    call(_outbox.schedule, key, _lower_time(due), subject, to_bytes(body), to)


def cancel(key: str) -> bool:
    """Deletes the scheduled message with this key. Returns False if there is none, or if it is already published."""
    return bool(call(_outbox.cancel, key))


def origin() -> str | None:
    """The site at which the message that is being handled was published, as `send` accepts it, if that is known."""
    site: str | None = _delivery.origin()
    return site


def origin_app() -> str | None:
    """The app through whose provider the message that is being handled was published, if that is known."""
    app: str | None = _delivery.origin_app()
    return app


def reject(reason: object) -> NoReturn:
    """Fails the message for good, even if the handler catches the exception. A durable message is parked at once."""
    call(_delivery.reject, str(reason))
    raise Error("rejected", str(reason))


def request(subject: str, body: str | bytes, *, timeout: float) -> Message:
    """Sends a live message, and returns the first reply within `timeout` seconds."""
    return Message(subject, call(_requester.request, subject, to_bytes(body), math.ceil(timeout * 1000)))


def is_request() -> bool:
    """Whether the sender of the message that is being handled waits for a reply."""
    return bool(_responder.is_request())


def reply(body: str | bytes) -> None:
    """Replies to the request that is being handled."""
    call(_responder.reply, to_bytes(body))


def handler(function: Callable[[Message], None]) -> Callable[[Message], None]:
    """Exports a function of the component's main module. After an exception, a durable message is redelivered."""
    interface = "wattle:messaging/incoming-handler@0.1.0"
    export(interface, "subscription", function, _lift)
    return function


def _lift(raw: Any) -> Message:
    return Message(raw.subject, raw.body, raw.id and MessageId(raw.id.publisher, raw.id.sequence))


def _lift_outcome(case: object) -> Outcome:
    return Outcome(type(case).__name__.partition("_")[2].lower(), getattr(case, "value", None))


def _lower_destination(site: str, deadline: datetime | float | None) -> object:
    return _outbox.Destination(site=site, deadline=None if deadline is None else _lower_time(deadline))


def _lower_time(time: datetime | float) -> object:
    case, seconds = (_outbox.Time_At, time.timestamp()) if isinstance(time, datetime) else (_outbox.Time_After, time)
    if not math.isfinite(seconds) or seconds * 1000 >= 2**64:
        raise Error("invalid", f"expected a datetime or a number of seconds, but got {time}")
    return case(max(math.ceil(seconds * 1000), 0))
