"""Handles messages. Printed output goes to the app's log."""

from componentize_py_types import Err
from wit_world import exports
from wit_world.imports.types import Message

from note import note


class IncomingHandler(exports.IncomingHandler):
    def handle(self, message: Message) -> None:
        """After an error, a durable message is redelivered."""
        try:
            print(note(message.subject, message.body), flush=True)
        except ValueError as error:
            raise Err(str(error))
