"""Finds the generated bindings, or outside of a component the fakes that imitate them."""

import re
import sys
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from enum import Enum
from importlib import import_module
from inspect import iscoroutinefunction
from pathlib import Path
from typing import Any

from ._error import Error

_interfaces: dict[str, Any]
_exports: dict[str, str] = {}
_Err: Any = ()
_is_component: bool = sys.platform == "wasi"

if _is_component:
    # With a custom build command, files and modules can be read only now, while the component is being built.
    _names = import_module("tomllib").loads(Path(__file__).with_name("componentize-py.toml").read_text())
    _exports = _names["export_interface_names"]
    _Err = import_module("componentize_py_types").Err
    _interfaces = {}
    for _id, _name in _names["import_interface_names"].items():
        try:
            _interfaces[_id] = import_module(f"wit_world.imports.{_name}")
        except ModuleNotFoundError:
            continue  # It was removed from the world.
else:
    from ._fakes import INTERFACES

    _interfaces = INTERFACES


class Interface:
    """An imported interface. If the world lacks it, its first use fails."""

    def __init__(self, name: str, capability: str) -> None:
        self._name, self._capability = name, capability

    def is_imported(self) -> bool:
        return self._name in _interfaces

    def __getattr__(self, item: str) -> Any:
        if not self.is_imported():
            raise Error("not-found", f"the component does not import {self._name}: run `wattle add {self._capability}`")
        return getattr(_interfaces[self._name], item)


def imported_version(name: str) -> str | None:
    """The version in which the world imports an interface. That of WASI depends on the project."""
    return next((one.partition("@")[2] for one in _interfaces if one.startswith(f"{name}@")), None)


def call(function: Callable[..., Any], *arguments: object) -> Any:
    """Calls a function of the bindings, and converts its error."""
    try:
        return function(*arguments)
    except _Err as error:
        raise _convert(error.value) from None


def _convert(case: Any) -> Error:
    if isinstance(case, str):
        return Error("other", case)
    if isinstance(case, Enum):
        kind = case.name.lower().replace("_", "-")
        return Error(kind, kind)
    kind = "-".join(re.findall("[A-Z][a-z]*", type(case).__name__.partition("_")[2])).lower()
    value = getattr(case, "value", None)
    if kind == "closed":
        return Error(kind, "the connection or stream is closed")
    if kind == "store-error":
        return _convert(value)
    if kind == "last-operation-failed":
        return Error("other", case.value.to_debug_string())
    return Error(kind, value if isinstance(value, str) else f"{kind}: check the component's links")


def export(interface: str, capability: str, handler: Callable[[Any], None], lift: Callable[[Any], object]) -> None:
    """Exports an interface whose only function is `handle`."""
    refuse_async(handler)

    class Export:
        def handle(self, event: object) -> None:
            with reported():
                handler(lift(event))

    export_class(interface, capability, handler.__module__, Export)


def export_class(interface: str, capability: str, module: str, implementation: type) -> None:
    """Defines the class that componentize-py looks for in the component's main module."""
    if not _is_component:
        return
    if interface not in _exports:
        raise Error("not-found", f"the component does not export {interface}: run `wattle add {capability}`")
    setattr(sys.modules[module], _exports[interface].title().replace("_", ""), implementation)


def refuse_async(*handlers: object) -> None:
    if any(map(iscoroutinefunction, handlers)):
        raise Error("invalid", "a handler can't be async: define it with `def`")


@contextmanager
def reported(lower: Callable[[str], object] = str) -> Iterator[None]:
    """Logs an exception of a handler, and turns its summary into the error of the exported function."""
    try:
        yield
    except Exception as error:
        traceback.print_exc()
        raise failure(lower(f"{type(error).__name__}: {error}")) from None
    finally:
        sys.stdout.flush()


def failure(value: object) -> Exception:
    """The exception with which an exported function returns an error."""
    error: Exception = _Err(value)
    return error


def to_bytes(data: str | bytes) -> bytes:
    return data.encode() if isinstance(data, str) else memoryview(data).tobytes()
