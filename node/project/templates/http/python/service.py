"""Handles HTTP requests."""

from wit_world import exports
from wit_world.imports.types import IncomingRequest, ResponseOutparam

from greeting import greeting
from wasi_http import read, respond


class IncomingHandler(exports.IncomingHandler):
    def handle(self, request: IncomingRequest, response_out: ResponseOutparam) -> None:
        respond(response_out, greeting(read(request)))
