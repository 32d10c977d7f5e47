"""Responds to HTTP requests with the other component's greeting."""

from wit_world import exports
from wit_world.imports import greeting
from wit_world.imports.types import IncomingRequest, ResponseOutparam

from wasi_http import read, respond


class IncomingHandler(exports.IncomingHandler):
    def handle(self, request: IncomingRequest, response_out: ResponseOutparam) -> None:
        respond(response_out, greeting.greet(read(request)) + "\n")
