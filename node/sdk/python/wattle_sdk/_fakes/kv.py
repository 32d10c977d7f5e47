import math
import re
from dataclasses import dataclass
from types import SimpleNamespace

from .._error import Error
from .state import state


@dataclass
class Bucket:
    name: str

    @property
    def _entries(self) -> dict[str, tuple[bytes, float]]:
        stored = state.buckets.get(self.name, {})
        state.buckets[self.name] = {key: entry for key, entry in stored.items() if entry[1] > state.now_ms}
        return state.buckets[self.name]

    def get(self, key: str) -> bytes | None:
        return self._entries[key][0] if self.exists(key) else None

    def set(self, key: str, value: bytes, deadline: float = math.inf) -> None:
        self._entries[key] = value, deadline

    def replace(self, key: str, value: bytes) -> None:
        """Writes a value, and keeps the key's expiry."""
        self.set(key, value, self._entries[key][1] if self.exists(key) else math.inf)

    def delete(self, key: str) -> None:
        self._entries.pop(key, None)

    def exists(self, key: str) -> bool:
        return key in self._entries

    def list_keys(self, _cursor: str | None) -> SimpleNamespace:
        return SimpleNamespace(keys=list(self._entries), cursor=None)


open = Bucket


def set_expiring(bucket: Bucket, key: str, value: bytes, ttl_ms: int) -> None:
    bucket.set(key, value, state.now_ms + ttl_ms)


def increment(bucket: Bucket, key: str, delta: int) -> int:
    digits = bucket.get(key)
    if digits is not None and not re.fullmatch(rb"-?\d+", digits):
        raise Error("other", f"`{key}` is not a number")
    total = int(digits or 0) + delta
    bucket.replace(key, b"%d" % total)
    return total


@dataclass
class Cas:
    bucket: Bucket
    key: str
    seen: bytes | None

    @staticmethod
    def new(bucket: Bucket, key: str) -> "Cas":
        return Cas(bucket, key, bucket.get(key))

    def current(self) -> bytes | None:
        return self.seen


def swap(cas: Cas, value: bytes) -> None:
    if cas.bucket.get(cas.key) != cas.seen:
        raise Error("cas-failed", "the value has changed")
    cas.bucket.replace(cas.key, value)
