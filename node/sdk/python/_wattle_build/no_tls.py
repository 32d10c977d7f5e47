"""A stand-in for `ssl`, for packages such as PyJWT that import it for a feature which a component can do without.

Code that handles a failed import still gets the failure, because it takes the module for proof that TLS works.
"""

import dis
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.machinery import ModuleSpec
from types import FrameType, ModuleType
from typing import Any, NoReturn

REASON = "the engine has no TLS: use `urllib.request` without a `context`, for which the node does TLS"


@contextmanager
def importable() -> Iterator[None]:
    finder = _Finder()
    sys.meta_path.insert(0, finder)
    try:
        yield
    finally:
        sys.meta_path.remove(finder)


class _Finder:
    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if name != "ssl" or _is_handled(sys._getframe()):
            return None
        return ModuleSpec(name, self)  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        vars(module)["__getattr__"] = lambda name: vars(module).setdefault(name, _attribute(name))


def _is_handled(frame: FrameType | None) -> bool:
    """Whether any of the importing modules is inside a `try` or `with`."""
    while frame and frame.f_globals.get("__name__") != __package__:
        if not frame.f_code.co_filename.startswith("<frozen importlib"):
            handlers = vars(dis.Bytecode(frame.f_code))["exception_entries"]
            if any(handler.start <= frame.f_lasti < handler.end for handler in handlers):
                return True
        frame = frame.f_back
    return False


def _attribute(name: str) -> Any:
    """Classes serve in annotations, `isinstance` and `except`."""
    if name.endswith("Error"):
        return type(name, (OSError,), {})
    if name in ("SSLContext", "SSLObject", "SSLSession", "SSLSocket"):
        return type(name, (), {"__new__": _refuse})
    if name.endswith("_context"):
        return _refuse
    raise AttributeError(f"`ssl.{name}` is missing, because {REASON}")


def _refuse(*_arguments: object, **_options: object) -> NoReturn:
    raise NotImplementedError(REASON)
