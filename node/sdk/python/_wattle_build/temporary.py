"""Temporary files in the instance's memory, for packages such as openpyxl that can't do without them.

They have names, by which `open`, `os.stat`, `os.access` and `os.remove` find them, but no descriptors.
"""

import errno
import io
import os
import stat
import time
import weakref
from collections.abc import Callable
from importlib import import_module
from itertools import count
from typing import IO, Any, NoReturn

from .archive import replace

NO_FOLDER = "a component has no writable folder: use `tempfile.NamedTemporaryFile` or `io.BytesIO`"

_files: dict[str, bytearray] = {}
_numbers = count(1)


def mount() -> None:
    for name, substitute in (
        ("open", _open),
        ("stat", _stat),
        ("lstat", _stat),
        ("access", _access),
        ("remove", _remove),
        ("unlink", _remove),
    ):
        replace(name, substitute, _find, is_preferred=True)
    tempfile = vars(import_module("tempfile"))
    tempfile.update(NamedTemporaryFile=_create, TemporaryFile=_create, _get_default_tempdir=_refuse_folder)


def _create(
    mode: str = "w+b",
    buffering: int = -1,
    encoding: str | None = None,
    newline: str | None = None,
    suffix: str | None = None,
    prefix: str | None = None,
    dir: object = None,
    delete: bool = True,
    *,
    errors: str | None = None,
    delete_on_close: bool = True,
) -> IO[Any]:
    path = f"/tmp/{'tmp' if prefix is None else prefix}{next(_numbers)}{suffix or ''}"
    _files[path] = bytearray()
    on_close = (lambda: _files.pop(path, None)) if delete and delete_on_close else None
    file = _File(path, mode, on_close)
    if delete and not delete_on_close:
        # A reused instance would otherwise run out of memory.
        weakref.finalize(file, _files.pop, path, None)
    return _wrap(file, mode, buffering, encoding, errors, newline)


def _open(
    path: str,
    mode: str = "r",
    buffering: int = -1,
    encoding: str | None = None,
    errors: str | None = None,
    newline: str | None = None,
    closefd: bool = True,
    opener: object = None,
) -> IO[Any]:
    if "x" in mode:
        raise OSError(errno.EEXIST, os.strerror(errno.EEXIST), path)
    return _wrap(_File(path, mode, None), mode, buffering, encoding, errors, newline)


def _wrap(
    file: "_File", mode: str, buffering: int, encoding: str | None, errors: str | None, newline: str | None
) -> IO[Any]:
    buffer: Any = io.BufferedRandom if "+" in file.mode else io.BufferedReader if file.readable() else io.BufferedWriter
    binary: Any = buffer(file) if buffering else file
    return binary if "b" in mode else io.TextIOWrapper(binary, encoding, errors, newline, buffering == 1)


def _find(path: Any) -> str | None:
    found = None if isinstance(path, int | None) or not _files else os.path.abspath(os.fsdecode(path))
    return found if found in _files else None


def _stat(path: str, **_options: object) -> os.stat_result:
    content, now = _files[path], int(time.time())
    exact = dict.fromkeys(["st_atime_ns", "st_mtime_ns", "st_ctime_ns"], now * 10**9)
    return os.stat_result((stat.S_IFREG | 0o600, id(content), 0, 1, 0, 0, len(content), now, now, now), exact)


def _access(_path: str, mode: int, **_options: object) -> bool:
    return not mode & os.X_OK


def _remove(path: str, **_options: object) -> None:
    del _files[path]


def _refuse_folder(*_arguments: object) -> NoReturn:
    raise FileNotFoundError(errno.ENOENT, NO_FOLDER)


class _File(io.RawIOBase):
    """One opening of a file, with its own position."""

    def __init__(self, path: str, mode: str, on_close: Callable[[], object] | None) -> None:
        self.name = path
        # As `FileIO` spells it. `gzip` overwrites a file whose mode begins with `w`.
        if "+" in mode:
            self.mode = "ab+" if "a" in mode else "rb+"
        else:
            self.mode = "ab" if "a" in mode else "rb" if "r" in mode else "wb"
        self._on_close = on_close
        self._content = _files[path]
        if "w" in mode:
            self._content.clear()
        self._position = len(self._content) if "a" in mode else 0

    def readable(self) -> bool:
        return "r" in self.mode or "+" in self.mode

    def writable(self) -> bool:
        return "r" not in self.mode or "+" in self.mode

    def seekable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        piece = self._content[self._position : self._position + len(buffer)]
        buffer[: len(piece)] = piece
        self._position += len(piece)
        return len(piece)

    def write(self, data: Any) -> int:
        piece = bytes(data)
        start = len(self._content) if "a" in self.mode else self._position
        self.truncate(max(start, len(self._content)))
        self._position = start + len(piece)
        self._content[start : self._position] = piece
        return len(piece)

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        position = offset + (0, self._position, len(self._content))[whence]
        if position < 0:
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
        self._position = position
        return position

    def truncate(self, size: int | None = None) -> int:
        size = self._position if size is None else size
        self._content[size:] = bytes(max(size - len(self._content), 0))
        return size

    def close(self) -> None:
        if self._on_close:
            self._on_close()
        super().close()
