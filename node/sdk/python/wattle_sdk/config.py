"""The component's `config` from the manifest, with its overrides."""

from ._error import Error
from ._host import Interface, call

_store = Interface("wasi:config/store@0.2.0-rc.1", "config")


def get(name: str) -> str | None:
    """An optional setting."""
    value: str | None = call(_store.get, name)
    return value


def require(name: str) -> str:
    """A setting that must exist."""
    if (value := get(name)) is None:
        raise Error("not-found", f"the setting `{name}` is missing: add it to the component's `config`")
    return value
