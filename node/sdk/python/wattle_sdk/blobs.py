"""Blob stores. Objects pass through memory as a whole."""

from ._host import Interface, call, to_bytes

_store = Interface("wasi:blobstore/blobstore@0.2.0-draft", "blobs")
_types = Interface("wasi:blobstore/types@0.2.0-draft", "blobs")

_MAX_WRITE = 4096  # bytes, of one `blocking_write_and_flush`
_PAGE = 1000  # names that one call lists
_END = 2**63 - 1  # of a range that covers any object


class Container:
    """A collection of objects, which is created if it is missing."""

    def __init__(self, name: str) -> None:
        exists = call(_store.container_exists, name)
        self._container = call(_store.get_container if exists else _store.create_container, name)

    def get(self, name: str) -> bytes | None:
        if name not in self:
            return None
        value = call(self._container.get_data, name, 0, _END)
        return bytes(call(_types.IncomingValue.incoming_value_consume_sync, value))

    def put(self, name: str, data: str | bytes) -> None:
        """Creates or replaces an object atomically."""
        content = to_bytes(data)
        value = _types.OutgoingValue.new_outgoing_value()
        call(self._container.write_data, name, value)
        with call(value.outgoing_value_write_body) as stream:
            for start in range(0, len(content), _MAX_WRITE):
                call(stream.blocking_write_and_flush, content[start : start + _MAX_WRITE])
        call(_types.OutgoingValue.finish, value)

    def delete(self, name: str) -> None:
        call(self._container.delete_object, name)

    def __contains__(self, name: str) -> bool:
        return bool(call(self._container.has_object, name))

    def names(self) -> list[str]:
        """The names of all objects, sorted."""
        listing = call(self._container.list_objects)
        names: list[str] = []
        while True:
            page, is_last = call(listing.read_stream_object_names, _PAGE)
            names += page
            if is_last:
                return sorted(names)
