"""An outbox that records the messages to one site, and publishes scheduled ones by the test's clock."""

import math
import time
from dataclasses import dataclass
from types import SimpleNamespace

from .._error import Error
from .messages import accept, numbered
from .state import Change, Tables, state

_MAX_KEY = 255  # bytes

Destination = SimpleNamespace
MessageId = SimpleNamespace


@dataclass
class Time_At:
    value: int


@dataclass
class Time_After:
    value: int


class MessageOutcome_Waiting: ...


class MessageOutcome_Handled: ...


class MessageOutcome_Expired: ...


class MessageOutcome_Unknown: ...


@dataclass
class MessageOutcome_Parked:
    value: str


def send(to: Destination, subject: str, body: bytes) -> object:
    message = numbered(accept(subject, body))
    waiting = _waiting(to, message, state.now_ms)
    _make(lambda tables: tables.sent.append(waiting))
    return message.id


def outcome(id: MessageId) -> object:
    return next((sent.outcome for sent in _tables().sent if sent.message.id == id), MessageOutcome_Unknown())


def schedule(key: str, due: Time_At | Time_After, subject: str, body: bytes, to: Destination | None) -> None:
    message = accept(subject, body)
    cancel(key)
    one = SimpleNamespace(due=_on_test_clock(due, state.now_ms), message=message, to=to)
    _make(lambda tables: tables.scheduled.update({key: one}))


def cancel(key: str) -> bool:
    if not 1 <= len(key.encode()) <= _MAX_KEY:
        raise Error("invalid", f"a key has 1 to {_MAX_KEY} bytes")
    is_waiting = key in _tables().scheduled
    _make(lambda tables: tables.scheduled.pop(key, None))
    return is_waiting


def origin() -> str | None:
    return None if state.handling is None else str(state.handling.origin)


def origin_app() -> str | None:
    return None if state.handling is None else state.origin_app


def reject(reason: str) -> None:
    if state.handling is None:
        raise Error("no-message", "no message is being handled: call the handler with `testing.deliver`")
    if state.handling.rejection is None:
        state.handling.rejection = reason


def catch_up() -> None:
    """Publishes the committed messages that are due, and expires those whose deadline has passed."""
    state.published += state.outbox.durable
    state.outbox.durable = []
    if state.uncommitted:
        return
    for key, one in sorted(state.outbox.scheduled.items(), key=lambda item: item[1].due):
        if one.due > state.now_ms:
            break
        del state.outbox.scheduled[key]
        if one.to is None:
            state.published.append(numbered(one.message))
        else:
            state.outbox.sent.append(_waiting(one.to, numbered(one.message), one.due))
    for sent in state.outbox.sent:
        if isinstance(sent.outcome, MessageOutcome_Waiting) and sent.deadline < state.now_ms:
            sent.outcome = MessageOutcome_Expired()


def _tables() -> Tables:
    """A copy of the outbox, as the open transaction sees it."""
    tables = Tables([], list(state.outbox.sent), dict(state.outbox.scheduled))
    for change in _uncommitted() or ():
        change(tables)
    return tables


def _make(change: Change) -> None:
    if (changes := _uncommitted()) is None:
        change(state.outbox)
        catch_up()
    else:
        changes.append(change)


def _uncommitted() -> list[Change] | None:
    if not state.has_outbox:
        raise Error("no-outbox", "the provider has no outbox: call `testing.use_outbox`")
    return next(reversed(state.uncommitted.values()), None)


def _waiting(to: Destination, message: SimpleNamespace, start: float) -> SimpleNamespace:
    deadline = math.inf if to.deadline is None else _on_test_clock(to.deadline, start)
    waiting = MessageOutcome_Waiting()
    return SimpleNamespace(site=to.site, message=message, outcome=waiting, deadline=deadline, is_taken=False)


def _on_test_clock(moment: Time_At | Time_After, start: float) -> float:
    """The time on the test's clock, which shows the real time until it is advanced. A delay counts from `start`."""
    return moment.value - math.ceil(time.time() * 1000) if isinstance(moment, Time_At) else start + moment.value
