"""Key-value stores. Values are JSON, except in the methods that end in `_bytes`."""

import json
import math
from collections.abc import Callable
from typing import Any, TypeVar

from ._error import Error
from ._host import Interface, call, to_bytes

_store = Interface("wasi:keyvalue/store@0.2.0-draft2", "kv")
_atomics = Interface("wasi:keyvalue/atomics@0.2.0-draft2", "kv")
_expiry = Interface("wattle:keyvalue/expiry@0.1.0", "kv")

T = TypeVar("T")
MAX_SWAPS = 100  # attempts of one `update`


class Bucket:
    """A namespace of keys, which needs no creation."""

    def __init__(self, name: str = "default") -> None:
        self._bucket = call(_store.open, name)

    def get(self, key: str, default: object = None) -> Any:
        value = self.get_bytes(key)
        return default if value is None else json.loads(value)

    def set(self, key: str, value: object, *, ttl: float | None = None) -> None:
        """Writes a value, which expires after `ttl` seconds."""
        self.set_bytes(key, _encode(value), ttl=ttl)

    def get_bytes(self, key: str) -> bytes | None:
        value: bytes | None = call(self._bucket.get, key)
        return value

    def set_bytes(self, key: str, value: str | bytes, *, ttl: float | None = None) -> None:
        if ttl is None:
            call(self._bucket.set, key, to_bytes(value))
        elif ttl > 0:
            call(_expiry.set_expiring, self._bucket, key, to_bytes(value), math.ceil(ttl * 1000))
        else:
            raise Error("invalid", "the time to live must be positive")

    def delete(self, key: str) -> None:
        call(self._bucket.delete, key)

    def __contains__(self, key: str) -> bool:
        return bool(call(self._bucket.exists, key))

    def keys(self) -> list[str]:
        """All keys, sorted."""
        pages = [call(self._bucket.list_keys, None)]
        while pages[-1].cursor is not None:
            pages.append(call(self._bucket.list_keys, pages[-1].cursor))
        return sorted({key for page in pages for key in page.keys})

    def increment(self, key: str, delta: int = 1) -> int:
        """Atomically adds to a counter, which starts at 0, and returns the sum."""
        return int(call(_atomics.increment, self._bucket, key, delta))

    def update(self, key: str, change: Callable[[T], T], default: T) -> T:
        """Replaces a value with compare-and-swap. After a concurrent write, `change` runs again."""
        for _ in range(MAX_SWAPS):
            cas = call(_atomics.Cas.new, self._bucket, key)
            current = call(cas.current)
            value = change(default if current is None else json.loads(current))
            try:
                call(_atomics.swap, cas, _encode(value))
                return value
            except Error as error:
                if error.kind != "cas-failed":
                    raise
        raise Error("busy", f"`{key}` changed during each of {MAX_SWAPS} attempts to update it: retry later")


def _encode(value: object) -> bytes:
    return json.dumps(value, allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode()
