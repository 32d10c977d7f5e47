"""Publishing and handling messages, and request and reply."""

import json
import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NamedTuple

from ._host import Interface, call, export, to_bytes

_producer = Interface("wattle:messaging/producer@0.1.0", "messages")
_requester = Interface("wattle:requests/requester@0.1.0", "requests")
_responder = Interface("wattle:requests/responder@0.1.0", "requests")


class MessageId(NamedTuple):
    """The id of a durable message, which stays the same across redeliveries."""

    publisher: str
    sequence: int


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
