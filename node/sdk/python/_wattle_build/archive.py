"""Compressed, read-only files in memory, which Python finds where the real file system has none.

Imports, tracebacks, `importlib.resources` and plain `open` all end in the few functions that `mount` replaces.
"""

import builtins
import errno
import io
import marshal
import os
import stat
import sys
import time
import warnings
import zlib
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from importlib.machinery import SourceFileLoader
from importlib.util import MAGIC_NUMBER, cache_from_source
from inspect import getattr_static
from typing import IO, Any

# The header of bytecode that is valid without a look at its source (PEP 552).
_UNCHECKED = MAGIC_NUMBER + (1).to_bytes(4, "little") + bytes(8)


class Archive:
    def __init__(self) -> None:
        self._files: dict[str, tuple[int, bytes]] = {}  # each with its size
        self._folders: dict[str, list[str]] = {}
        self._modified = int(time.time())

    def mount(self) -> None:
        """Call it early, because modules keep their own references to these functions."""
        for name, substitute in (
            ("open", self._open),
            ("stat", self._stat),
            ("lstat", self._stat),
            ("listdir", self._listdir),
            ("scandir", self._scandir),
            ("access", self._access),
        ):
            replace(name, substitute, self._find)
        # It was imported before this.
        if tokenize := sys.modules.get("tokenize"):
            vars(tokenize)["_builtin_open"] = builtins.open

    def pack(self, paths: Iterable[str]) -> None:
        """Adds real files, and bytecode for the modules among them that are not imported yet."""
        # An ordinary attribute access would load a lazy module.
        imported = {getattr_static(module, "__file__", None) for module in sys.modules.values()}
        for path in dict.fromkeys(paths):
            with open(path, "rb") as file:
                self._add(path, file.read())
            if path.endswith(".py") and path not in imported:
                # Packages contain templates and examples that are not valid. Importing one raises the error again.
                with suppress(SyntaxError, ValueError), warnings.catch_warnings(action="ignore"):
                    code = SourceFileLoader("", path).get_code("")
                    self._add(cache_from_source(path), _UNCHECKED + marshal.dumps(code))

    def _add(self, path: str, content: bytes) -> None:
        self._files[path] = len(content), zlib.compress(content)
        folder, _, name = path.rpartition("/")
        while folder:
            is_known = folder in self._folders
            self._folders.setdefault(folder, []).append(name)
            if is_known:
                break
            folder, _, name = folder.rpartition("/")

    def _find(self, path: Any) -> str | None:
        if isinstance(path, int | None):
            return None
        found = os.path.abspath(os.fsdecode(path))
        return found if found in self._files or found in self._folders else None

    def _open(
        self,
        path: str,
        mode: str = "r",
        buffering: int = -1,
        encoding: str | None = None,
        errors: str | None = None,
        newline: str | None = None,
        closefd: bool = True,
        opener: object = None,
    ) -> IO[Any]:
        if path in self._folders:
            raise _error(errno.EISDIR, path)
        if set(mode) - set("rbt"):
            raise _error(errno.EROFS, path)
        content = _Content(zlib.decompress(self._files[path][1]))
        content.name = path
        reader = io.BufferedReader(content)
        return reader if "b" in mode else io.TextIOWrapper(reader, encoding, errors, newline)

    def _stat(self, path: str, **_options: object) -> os.stat_result:
        mode, size = (stat.S_IFREG | 0o444, self._files[path][0]) if path in self._files else (stat.S_IFDIR | 0o555, 0)
        exact = dict.fromkeys(["st_atime_ns", "st_mtime_ns", "st_ctime_ns"], self._modified * 10**9)
        return os.stat_result((mode, zlib.crc32(os.fsencode(path)), 0, 1, 0, 0, size, *[self._modified] * 3), exact)

    def _listdir(self, path: str) -> list[str]:
        if path in self._files:
            raise _error(errno.ENOTDIR, path)
        return list(self._folders[path])

    def _scandir(self, path: str) -> "_Entries":
        return _Entries(_Entry(path, name) for name in self._listdir(path))

    def _access(self, path: str, mode: int, **_options: object) -> bool:
        return not mode & (os.W_OK if path in self._folders else os.W_OK | os.X_OK)


def replace(
    name: str, substitute: Callable[..., Any], find: Callable[[Any], str | None], *, is_preferred: bool = False
) -> None:
    """Makes `open` or a function of `os` call `substitute` for the paths that `find` knows.

    A real file comes first, unless `is_preferred`.
    """
    modules = [builtins, io, sys.modules["_io"]] if name == "open" else [os, sys.modules["posix"]]
    function = _Fallback(getattr(modules[0], name), substitute, find, is_preferred)
    for module in modules:
        setattr(module, name, function)


class _Fallback:
    """A function of the file system. Like the built-in one, it does not become a method when a class stores it."""

    def __init__(
        self,
        real: Callable[..., Any],
        substitute: Callable[..., Any],
        find: Callable[[Any], str | None],
        is_preferred: bool,
    ) -> None:
        self.__wrapped__, self.__name__, self.__doc__ = real, real.__name__, real.__doc__
        self._substitute, self._find, self._is_preferred = substitute, find, is_preferred

    def __call__(self, *arguments: Any, **options: Any) -> Any:
        path = arguments[0] if arguments else options.get("path", options.get("file"))
        if not (found := self._is_preferred and self._find(path)):
            try:
                result = self.__wrapped__(*arguments, **options)
                # `access` reports a missing file by its result.
                if result is not False or (found := self._find(path)) is None:
                    return result
            except FileNotFoundError:
                if (found := self._find(path)) is None:
                    raise
        others = {name: value for name, value in options.items() if name not in ("path", "file")}
        return self._substitute(found, *arguments[1:], **others)


class _Content(io.BytesIO):
    name: str
    mode = "rb"


class _Entry:
    """An `os.DirEntry`."""

    def __init__(self, folder: str, name: str) -> None:
        self.name, self.path = name, f"{folder}/{name}"

    def __fspath__(self) -> str:
        return self.path

    def stat(self, *, follow_symlinks: bool = True) -> os.stat_result:
        return os.stat(self.path)

    def inode(self) -> int:
        return self.stat().st_ino

    def is_dir(self, *, follow_symlinks: bool = True) -> bool:
        return os.path.isdir(self.path)

    def is_file(self, *, follow_symlinks: bool = True) -> bool:
        return os.path.isfile(self.path)

    def is_symlink(self) -> bool:
        return False

    is_junction = is_symlink


class _Entries(Iterator[_Entry]):
    """The result of `os.scandir`."""

    def __init__(self, entries: Iterator[_Entry]) -> None:
        self._entries = entries

    def __next__(self) -> _Entry:
        return next(self._entries)

    def __enter__(self) -> "_Entries":
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()

    def close(self) -> None:
        self._entries = iter(())


def _error(number: int, path: str) -> OSError:
    return OSError(number, os.strerror(number), path)
