"""Follows the imports of the project's own code, also those inside functions."""

import ast
import os
import re
import sys
from collections.abc import Iterable, Iterator
from importlib.util import find_spec

from . import contents, lacks
from .private import is_private
from .uses import Use, uses

# The SDK's fakes and the project's tests import what a component does not need.
_NOT_FOLLOWED = re.compile(r"^wattle_sdk/|/tests?/|/test_[^/]*$|_test\.py$|/conftest\.py$")

# Importing them has side effects.
_JOKES = "antigravity", "this", "__hello__", "__phello__"

_MAX_LISTED = 20


class Sources:
    """The top-level modules and packages of a folder that the modules `roots` reach."""

    def __init__(self, folder: str, roots: Iterable[str], ignored: Iterable[str] = ()) -> None:
        """`ignored` has the relative paths that Git ignores."""
        self.files: dict[str, list[str]] = {}  # by top-level name
        self._folder = folder
        self._ignored = {f"{folder}/{path.rstrip('/')}" for path in ignored}
        self._private: list[str] = []
        self._uses: list[Use] = []
        self._names = {*roots, *(name.partition(".")[0] for name in sys.modules)}
        waiting = sorted(self._names)
        while waiting:
            for use in self._read(waiting.pop()):
                self._uses.append(use)
                if use.is_import and use.top not in self._names:
                    self._names.add(use.top)
                    waiting.append(use.top)

    def imported_names(self) -> set[str]:
        """The top-level modules that are imported, or that the code may import later."""
        return self._names

    def standard_imports(self) -> list[str]:
        standard = sys.stdlib_module_names.difference(_JOKES)
        names = (use.name for use in self._uses if use.is_import and use.top in standard)
        return sorted({name for name in names if not name.endswith(".__main__")})

    def warnings(self) -> list[str]:
        """One for each file and reason, with the first line to which it applies."""
        found: dict[tuple[str, str], int] = {}
        for use in self._uses:
            if not use.is_guarded and (reason := lacks.reason(use) or _import_problem(use)):
                found.setdefault((use.file, reason), use.line)
        return [f"{file}:{line}: {reason}" for (file, reason), line in found.items()]

    def notes(self, packed: Iterable[str]) -> list[str]:
        """Names the project's data files among `packed`, and the private files that were left out."""
        own = {file for name, files in self.files.items() if name != "wattle_sdk" for file in files}
        lists = {
            "data files in the component": [file for file in packed if file in own and not file.endswith(".py")],
            "left out as private or ignored by Git": self._private,
        }
        return [f"{title}: {self._listed(paths)}" for title, paths in lists.items() if paths]

    def _listed(self, paths: list[str]) -> str:
        names = ", ".join(os.path.relpath(path, self._folder) for path in sorted(paths)[:_MAX_LISTED])
        return names if len(paths) <= _MAX_LISTED else f"{names} and {len(paths) - _MAX_LISTED} more"

    def _read(self, name: str) -> Iterator[Use]:
        path = f"{self._folder}/{name}"
        if not name.isidentifier() or name in sys.stdlib_module_names:
            return
        # Any folder can be imported, so only `__init__.py` shows that its other files are meant for the component.
        has_data = os.path.isfile(f"{path}/__init__.py")

        def is_wanted(found: str) -> bool:
            if not (has_data or found.endswith(".py") or os.path.isdir(found)):
                return False
            if is_left_out := is_private(found, self._ignored):
                self._private.append(found)
            return not is_left_out

        files = [*contents.below(path, is_wanted), *contents.below(f"{path}.py", is_wanted)]
        if files:
            self.files[name] = files
        for file in files:
            short = os.path.relpath(file, self._folder)
            if file.endswith(".py") and not _NOT_FOLLOWED.search(short):
                with open(file, "rb") as source:
                    try:
                        tree = ast.parse(source.read(), short)
                    except (SyntaxError, ValueError):
                        continue  # Importing it raises the error again.
                yield from uses(short, tree)


def _import_problem(use: Use) -> str | None:
    if not use.is_import or use.top in sys.modules:
        return None
    spec = find_spec(use.top)
    if spec is None and use.top not in sys.stdlib_module_names:
        return f"`{use.top}` is not installed: install it in the project's .venv"
    if use.top in sys.stdlib_module_names:
        return None if use.top in _JOKES else f"the engine lacks `{use.top}`"
    if spec and any(map(contents.has_native_code, spec.submodule_search_locations or ())):
        return f"`{use.top}` has native extensions, which the engine can't load: import it at the top to check it"
    return None
