"""Notices when the project's code reads random values or the environment during the build."""

import os
import random
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from types import FrameType, MethodType
from typing import Any

ADVICE = "once, during the build, and every call gets that value: move it to a handler"

# Frameworks read variables of their own, about which the project can do nothing. So only these may be in between.
_ENVIRONMENT_HELPERS = "os", "collections.abc", "_collections_abc"


class Watch:
    def __init__(self, project: str) -> None:
        self._project = f"{project}/"
        self._found: dict[tuple[str, int, str], None] = {}
        self._is_active = False

    def warnings(self) -> list[str]:
        return [f"{file}:{line}: {what} is read {ADVICE}" for file, line, what in self._found]

    @contextmanager
    def active(self, is_unpredictable: Callable[[random.Random], bool]) -> Iterator[None]:
        """Watches the block. A generator with a seed of the project's own is meant to repeat."""

        def note_random(*_arguments: object) -> None:
            self._note("a random value", None)

        def note_generator(generator: random.Random, *_arguments: object) -> None:
            if generator is vars(random)["_inst"] or is_unpredictable(generator):
                note_random()

        def note_environment(*_arguments: object) -> None:
            self._note("`os.environ`", _ENVIRONMENT_HELPERS)

        with ExitStack() as undo:
            for owner, names, note in (
                (os, ["urandom"], note_random),
                (random, ["_urandom", "random", "getrandbits"], note_random),
                (random.Random, ["random", "getrandbits"], note_generator),
                (type(os.environ), ["__getitem__", "__iter__"], note_environment),
            ):
                for name in names:
                    real = getattr(owner, name)
                    if name in vars(owner):
                        undo.callback(setattr, owner, name, real)
                    else:
                        undo.callback(delattr, owner, name)
                    setattr(owner, name, (_Method if isinstance(owner, type) else _Function)(real, note))
            # Modules keep their own references to the wrappers.
            undo.callback(setattr, self, "_is_active", False)
            self._is_active = True
            yield

    def _note(self, what: str, helpers: tuple[str, ...] | None) -> None:
        """Blames the nearest line of the project, unless that only imports the module that reads."""
        frame: FrameType | None = sys._getframe() if self._is_active else None
        while frame:
            code, module = frame.f_code, frame.f_globals.get("__name__")
            if code.co_filename.startswith(self._project):
                self._found[code.co_filename.removeprefix(self._project), frame.f_lineno, what] = None
                return
            if code.co_name == "<module>" or (helpers and module != __name__ and module not in helpers):
                return
            frame = frame.f_back


class _Function:
    """Like a built-in function, it does not become a method when a class stores it."""

    def __init__(self, real: Callable[..., Any], note: Callable[..., None]) -> None:
        self.__wrapped__, self.__name__, self._note = real, real.__name__, note

    def __call__(self, *arguments: Any) -> Any:
        self._note(*arguments)
        return self.__wrapped__(*arguments)


class _Method(_Function):
    def __get__(self, instance: object, _owner: object = None) -> Callable[..., Any]:
        return self if instance is None else MethodType(self, instance)
