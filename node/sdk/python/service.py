"""Runs the checks on a real node."""

import json

from wasi_http import respond
from wit_world.imports.types import IncomingRequest, ResponseOutparam

import checks
import engine_checks
from wattle_sdk import kv, messages, timers, websockets


class IncomingHandler:
    def handle(self, request: IncomingRequest, response_out: ResponseOutparam) -> None:
        routes = {"/events": kv.Bucket("events").keys, "/outcomes": checks.outcomes}
        body = routes.get(request.path_with_query(), lambda: failures() or ["passed"])()
        respond(response_out, json.dumps(body, separators=(",", ":")))


def failures() -> list[str]:
    found = []
    for check in *checks.ALL, *engine_checks.ALL:
        try:
            check()
        except Exception as error:
            found.append(f"{check.__name__}: {error!r}")
    return found


@messages.handler
def on_message(message: messages.Message) -> None:
    checks.receive(message)


@websockets.handler
class Chat(checks.Chat): ...


@timers.handler
def on_timer(firing: timers.Firing) -> None:
    kv.Bucket("events").set(f"timer {firing.timer}", firing.planned.isoformat())
