"""Runs the checks on a real node."""

import json
import traceback
from collections.abc import Callable

from wasi_http import respond
from wit_world.imports.types import IncomingRequest, ResponseOutparam

import checks
import engine_checks
import http_checks
from wattle_sdk import dbapi, kv, messages, timers, websockets


class IncomingHandler:
    def handle(self, request: IncomingRequest, response_out: ResponseOutparam) -> None:
        path, _, query = request.path_with_query().partition("?")
        routes: dict[str, Callable[[], list[str]]] = {
            "/events": lambda: kv.Bucket("events").keys(),
            "/outcomes": checks.outcomes,
            "/slices": slices,
            "/outgoing": lambda: send(query),
        }
        body = routes.get(path, lambda: failures() or ["passed"])()
        respond(response_out, json.dumps(body, separators=(",", ":")))


def failures() -> list[str]:
    found = []
    for check in *checks.ALL, *engine_checks.ALL:
        try:
            check()
        except Exception as error:
            found.append(f"{check.__name__}: {error!r}")
    return found


def send(server: str) -> list[str]:
    try:
        http_checks.check_node(server)
    except Exception:
        return [traceback.format_exc()]
    return ["passed"]


def slices() -> list[str]:
    """It needs PostgreSQL."""
    connection, table = dbapi.connect(), "(SELECT ARRAY[7, 8, 9] AS a, 2 AS n) AS t"
    by_position = connection.execute(f"SELECT a[1:n]::text, a[?] FROM {table}", [3])
    by_name = connection.execute(f"SELECT a[1:n]::text, a[(:n)] /* /* */ :m */ FROM {table}", {"n": 1})
    return [str(value) for row in (*by_position, *by_name) for value in row]


@messages.handler
def on_message(message: messages.Message) -> None:
    checks.receive(message)


@websockets.handler
class Chat(checks.Chat): ...


@timers.handler
def on_timer(firing: timers.Firing) -> None:
    kv.Bucket("events").set(f"timer {firing.timer}", firing.planned.isoformat())
