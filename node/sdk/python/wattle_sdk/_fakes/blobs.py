from contextlib import AbstractContextManager, nullcontext
from types import SimpleNamespace

from .state import state

IncomingValue = SimpleNamespace(incoming_value_consume_sync=bytes)


class OutgoingValue(bytearray):
    objects: dict[str, bytes]
    name: str

    @staticmethod
    def new_outgoing_value() -> "OutgoingValue":
        return OutgoingValue()

    def outgoing_value_write_body(self) -> AbstractContextManager[SimpleNamespace]:
        return nullcontext(SimpleNamespace(blocking_write_and_flush=self.extend))

    def finish(self) -> None:
        self.objects[self.name] = bytes(self)


class Container:
    def __init__(self, name: str) -> None:
        self._objects = state.containers.setdefault(name, {})

    def get_data(self, name: str, start: int, end: int) -> bytes:
        return self._objects[name][start : end + 1]

    def write_data(self, name: str, value: OutgoingValue) -> None:
        value.objects, value.name = self._objects, name

    def delete_object(self, name: str) -> None:
        self._objects.pop(name, None)

    def has_object(self, name: str) -> bool:
        return name in self._objects

    def list_objects(self) -> SimpleNamespace:
        return SimpleNamespace(read_stream_object_names=lambda _count: (list(self._objects), True))


get_container = create_container = Container


def container_exists(name: str) -> bool:
    return name in state.containers
