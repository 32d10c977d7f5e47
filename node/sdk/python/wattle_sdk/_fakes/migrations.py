"""Reads a folder of migrations in any layout that `wattle deploy` accepts."""

import json
import re
from collections.abc import Callable, Iterator
from pathlib import Path

from .._error import Error

BREAKPOINT = "--> statement-breakpoint"
MARKER = re.compile(r"\s*--\s*(?:\+goose\s+|\+migrate\s+|migrate:)(up|down|statementend)(\s|$)", re.IGNORECASE)
FLYWAY = re.compile(r"[VB](\d+(?:[._]\d+)*)(__.*)?")


def scripts(folder: Path, database: str) -> Iterator[tuple[str, str]]:
    """The database and the forward statements of each migration, in order."""
    if files := _of_tool(folder):
        yield from ((database, _forward(_without_breakpoints(_text(path)))) for path in files)
        return

    files = _sql_files(folder, "*")
    subfolders = [path for path in folder.iterdir() if path.is_dir() and not path.name.startswith(".")]
    has_directions = {"up", "down"} <= {path.name.lower() for path in subfolders if any(path.glob("[!.]*"))}
    for path in subfolders:
        if not has_directions or path.name.lower() not in ("up", "down"):
            yield from scripts(path, path.name)
        elif path.name.lower() == "up":
            files += _sql_files(path, "*")
    yield from ((database, _forward(_text(path))) for path in _ordered(files, _number))


def _of_tool(folder: Path) -> list[Path]:
    """The migrations of Drizzle, Prisma, Diesel or Flyway; empty for numbered files."""
    journal = folder / "meta/_journal.json"
    if journal.is_file() and any(folder.glob("meta/*_snapshot.json")):
        return [folder / f"{entry['tag']}.sql" for entry in json.loads(_text(journal))["entries"]]
    if files := _sql_files(folder, "*/migration.sql"):
        return sorted(files, key=lambda path: path.parent.name)
    if files := _sql_files(folder, "*/up.sql"):
        return sorted(files, key=lambda path: path.parent.name.split("_")[0].replace("-", ""))
    files = [path for path in _sql_files(folder, "**/*") if not re.match(r"U\d", path.name)]
    return _ordered(files, _flyway_version) if any(map(_flyway_version, files)) else []


def _sql_files(folder: Path, pattern: str) -> list[Path]:
    files = (path for path in folder.glob(pattern) if re.search(r"(?<!\.down)\.sql$", path.name.lower()))
    return [path for path in files if not any(part.startswith(".") for part in path.relative_to(folder).parts)]


def _number(path: Path) -> tuple[int, ...]:
    digits = re.match(r"\d+", path.name)
    return (int(digits[0]),) if digits else ()


def _flyway_version(path: Path) -> tuple[int, ...]:
    name = FLYWAY.fullmatch(path.stem)
    return tuple(map(int, re.split(r"[._]", name[1]))) if name else ()


def _ordered(files: list[Path], version_of: Callable[[Path], tuple[int, ...]]) -> list[Path]:
    versions: dict[tuple[int, ...], Path] = {}
    for path in files:
        version = version_of(path)
        if not version or versions.setdefault(version, path) != path:
            raise Error("invalid", f"the name of the migration {path} must start with a unique number")
    return [path for _, path in sorted(versions.items())]


def _text(path: Path) -> str:
    return path.read_text("utf-8-sig")


def _without_breakpoints(text: str) -> str:
    """Also keeps foreign keys off until the last of Drizzle's table rebuilds."""
    earlier, rebuild, rest = text.rpartition("CREATE TABLE `__new_")
    return (earlier.replace(f"PRAGMA foreign_keys=ON;{BREAKPOINT}", "") + rebuild + rest).replace(BREAKPOINT, ";")


def _forward(text: str) -> str:
    lines = []
    is_undo = False
    for line in text.split("\n"):
        marker = MARKER.match(line)
        if marker and marker[1].lower() != "statementend":
            is_undo = marker[1].lower() == "down"
        if not is_undo:
            lines.append(";" if marker else line)
    return "\n".join(lines)
