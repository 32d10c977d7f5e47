"""Selects the files of the engine and of installed packages that go into a component."""

import os
import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field

# Of all packages together, before compression. Their files count against the component's memory limit.
MAX_PACKAGE_BYTES = 32 << 20

# They need a terminal, a display or other processes, or they duplicate a built-in module.
_UNUSABLE = re.compile(r"_pydatetime|_pydecimal|config-|ctypes|curses|ensurepip|idlelib|pydoc_data|tkinter|turtle|venv")
_NATIVE = ".so", ".pyd", ".dylib", ".dll"
_FOR_TOOLS = ".pyc", ".pyi", ".pyx", ".pxd", ".c", ".h"


@dataclass
class Distribution:
    """What `pip install` has installed under one name."""

    paths: set[str] = field(default_factory=set)  # at the top of `site-packages`
    requires: list[str] = field(default_factory=list)


def below(path: str, is_wanted: Callable[[str], bool] = lambda _: True) -> Iterator[str]:
    """The file itself, or the files in the folder that can be of use at run time."""
    if os.path.isdir(path) and is_wanted(path):
        for name in sorted(os.listdir(path)):
            if not name.startswith(".") and name not in ("__pycache__", "node_modules"):
                yield from below(f"{path}/{name}", is_wanted)
    elif os.path.isfile(path) and not path.endswith(_NATIVE + _FOR_TOOLS) and is_wanted(path):
        yield path


def of_engine() -> Iterator[str]:
    """The standard library, the generated bindings and componentize-py's helpers."""
    for folder in "/python", "/world", "/bundled":
        for name in sorted(os.listdir(folder)):
            if not _UNUSABLE.match(name) and name != "__pycache__":
                yield from below(f"{folder}/{name}")


def of_packages(names: Iterable[str], folders: list[str]) -> dict[str, list[str]]:
    """The files of each installed package that has one of these top-level modules, or that such a package needs."""
    return {
        name: [file for path in sorted(paths) for file in below(path) if "/tests/" not in file]
        for name, paths in _needed(set(names), folders).items()
    }


def within_limit(packages: Iterable[tuple[str, list[str]]]) -> tuple[list[str], list[str]]:
    """The files of the smallest packages that fit, and a warning for each other package."""
    selected, warnings, total = [], [], 0
    for size, name, files in sorted((sum(map(os.path.getsize, files)), name, files) for name, files in packages):
        total += size
        if total <= MAX_PACKAGE_BYTES:
            selected += files
        else:
            warnings.append(
                f"the files of `{name}` are left out, because packages exceed {MAX_PACKAGE_BYTES >> 20} MiB: "
                "import its modules and load its data in top-level code"
            )
    return selected, warnings


def has_native_code(folder: str) -> bool:
    files = (name for _, _, names in os.walk(folder) for name in names)
    return any(name.endswith(_NATIVE) and "wasm32" not in name for name in files)


def _needed(names: set[str], folders: list[str]) -> dict[str, set[str]]:
    installed = _installed(folders)
    waiting = [key for key, one in installed.items() if any(_module(path) in names for path in one.paths)]
    needed: dict[str, set[str]] = {}
    while waiting:
        key = waiting.pop()
        if key in installed and key not in needed:
            needed[key] = installed[key].paths
            waiting += installed[key].requires
    return needed


def _installed(folders: list[str]) -> dict[str, Distribution]:
    """`importlib.metadata` takes seconds for this, and would stay in the component's memory."""
    found: dict[str, Distribution] = {}
    for folder in folders:
        paths = {f"{folder}/{name}" for name in os.listdir(folder)}
        for info in sorted(path for path in paths if os.path.isfile(f"{path}/RECORD")):
            tops = {f"{folder}/{re.split('[/,]', line)[0]}" for line in _lines(f"{info}/RECORD")}
            requirements = (
                re.match(r"Requires-Dist: *([\w.-]+)(?!.*\bextra *==)", line) for line in _lines(f"{info}/METADATA")
            )
            one = Distribution(
                tops & paths - {f"{folder}/__pycache__"}, [_key(match[1]) for match in requirements if match]
            )
            found.setdefault(_key(os.path.basename(info).partition("-")[0]), one)
        # Copied by hand, or installed by a tool that keeps no record.
        for path in paths.difference(*(one.paths for one in found.values())):
            if path.endswith(".py") or os.path.basename(path).isidentifier():
                found.setdefault(_key(_module(path)), Distribution({path}))
    return found


def _lines(path: str) -> list[str]:
    with open(path, encoding="utf-8", errors="replace") as file:
        return file.readlines()


def _module(path: str) -> str:
    return os.path.basename(path).removesuffix(".py")


def _key(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()
