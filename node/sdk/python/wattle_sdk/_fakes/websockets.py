"""A gateway on which every connection is open until the component closes it."""

from dataclasses import dataclass
from types import SimpleNamespace

from .._error import Error
from .state import Client, state

_MAX_REASON = 123  # bytes
_MAX_GROUP_NAME = 256  # bytes
_MAX_GROUPS = 64


@dataclass
class Message:
    value: str | bytes


Message_Text = Message_Binary = Message


def send(connection: str, message: Message) -> None:
    _client(connection).received.append(message.value)


def close(connection: str, code: int, reason: str) -> None:
    if not (1000 <= code <= 1003 or 1007 <= code <= 1013 or 3000 <= code <= 4999):
        raise Error("invalid", "a close code is 1000 to 1003, 1007 to 1013, or 3000 to 4999")
    if len(reason.encode()) > _MAX_REASON:
        raise Error("invalid", f"a reason has at most {_MAX_REASON} bytes")
    _client(connection).is_closed = True


def join(connection: str, group: str) -> None:
    _check(group)
    groups = _client(connection).groups
    if len(groups | {group}) > _MAX_GROUPS:
        raise Error("invalid", f"a connection can be in {_MAX_GROUPS} groups")
    groups.add(group)


def leave(connection: str, group: str) -> None:
    _check(group)
    _client(connection).groups.discard(group)


def broadcast(group: str, message: Message) -> SimpleNamespace:
    _check(group)
    members = [client for client in state.clients.values() if group in client.groups and not client.is_closed]
    for client in members:
        client.received.append(message.value)
    return SimpleNamespace(connections=len(members), missed_gateways=0)


def _check(group: str) -> None:
    if not 1 <= len(group.encode()) <= _MAX_GROUP_NAME:
        raise Error("invalid", f"a group's name has 1 to {_MAX_GROUP_NAME} bytes")


def _client(connection: str) -> Client:
    client = state.clients.setdefault(connection, Client())
    if client.is_closed:
        raise Error("closed", "the connection is closed")
    return client
