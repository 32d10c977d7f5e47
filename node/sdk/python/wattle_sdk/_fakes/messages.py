import re
from types import SimpleNamespace

from .._error import Error
from .state import state

_replies: list[bytes | None] = []  # to each request that is being handled, innermost last


def publish(subject: str, body: bytes) -> None:
    state.published.append(accept(subject, body))


def publish_durable(subject: str, body: bytes) -> object:
    message = numbered(accept(subject, body))
    if state.has_outbox and state.uncommitted:
        next(reversed(state.uncommitted.values())).append(lambda tables: tables.durable.append(message))
    else:
        state.published.append(message)
    return message.id


def request(subject: str, body: bytes, _timeout_ms: int) -> bytes:
    message = accept(subject, body)
    if subject not in state.responders:
        raise Error("no-responders", f"no reply on `{subject}`: add a handler with `testing.respond`")
    cause = None
    _replies.append(None)
    try:
        state.responders[subject](message)
    except Exception as error:
        cause = error
    if (response := _replies.pop()) is None:
        raise Error("no-reply", f"the handler of `{subject}` did not reply") from cause
    return response


def is_request() -> bool:
    return bool(_replies)


def reply(body: bytes) -> None:
    if not _replies:
        raise Error("no-request", "the message is not a request")
    if _replies[-1] is not None:
        raise Error("already-replied", "the request has its reply")
    _replies[-1] = body


def numbered(message: SimpleNamespace) -> SimpleNamespace:
    state.sequence += 1
    message.id = SimpleNamespace(publisher="test", sequence=state.sequence)
    return message


def accept(subject: str, body: bytes) -> SimpleNamespace:
    if not re.fullmatch(r"[\w-]+(\.[\w-]+)*", subject, re.ASCII):
        raise Error("bad-subject", f"`{subject}` is not a subject: use letters, digits, - and _, separated by dots")
    return SimpleNamespace(subject=subject, body=body, id=None)
