"""The component's secrets. Read a secret for each use, so that a rotation takes effect."""

from ._error import Error
from ._host import Interface, call

_store = Interface("wattle:secrets/store@0.1.0", "secrets")


def get(name: str) -> bytes | None:
    """The bytes of an optional secret."""
    value: bytes | None = call(_store.get, name)
    return value


def require(name: str) -> str:
    """The text of a secret that must exist."""
    if (value := get(name)) is None:
        raise Error("not-found", f"the secret `{name}` is missing: set it with `wattle secret put`")
    return value.decode()
