"""Loads a component's main module during `wattle component build`.

componentize-py imports one module, and saves the interpreter's memory as the component. The files that were readable
then don't exist on a node, so this package keeps them in that memory.
"""

import gc
import hashlib
import os
import re
import sys
from collections.abc import Iterable
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from types import ModuleType

from . import contents, lacks, no_tls, seeds, temporary
from .archive import Archive
from .frozen import Watch
from .sources import Sources

# componentize-py numbers the folders of `--python-path`.
_PROJECT = "/0"
_SCRATCH = "/1"
_BYTECODE = "/2"

# The interpreter imports these by itself, at a time when each call to the component would have to pay for it.
_PRELOADED = "_strptime", "encodings.ascii", "encodings.latin_1", "encodings.unicode_escape", "traceback"


def load(name: str) -> ModuleType:
    """Imports the main module, and leaves the lines for the developer in the file `report`."""
    # The standard library is unpacked anew for each build. Here its bytecode outlasts that.
    sys.pycache_prefix = _BYTECODE
    sys.path.remove(_BYTECODE)
    archive = Archive()
    archive.mount()
    temporary.mount()
    zones = f"{_SCRATCH}/time-zones"
    # Only now, because it keeps its own reference to `open`.
    import_module("zoneinfo").reset_tzpath([zones])
    _provide_pbkdf2()
    _provide_http()

    roots, watch = [name, *_resource_modules("/world/wit_world/exports")], Watch(_PROJECT)
    with seeds.renewed_in_each_instance() as is_renewed, watch.active(is_renewed), no_tls.importable():
        main, *_ = map(_import, roots)
    sources = Sources(_PROJECT, roots, os.fsdecode(Path(_SCRATCH, "ignored").read_bytes()).split("\0"))
    _preload([*_PRELOADED, *sources.standard_imports()])
    if "urllib.request" in sys.modules and not lacks.has_http():
        lacks.explain_missing_http(sys.modules["urllib.request"])

    installed = [folder for folder in sys.path if folder[1:].isdigit() and folder not in (_PROJECT, _SCRATCH)]
    packages = contents.of_packages(sources.imported_names(), installed)
    files, too_large = contents.within_limit([*sources.files.items(), *packages.items()])
    archive.pack([*contents.of_engine(), *contents.below(zones), *files])
    with open(f"{_SCRATCH}/report", "w", encoding="utf-8", errors="replace") as file:
        file.writelines(f"note: {note}\n" for note in sources.notes(files))
        file.writelines(f"warning: {warning}\n" for warning in [*watch.warnings(), *sources.warnings(), *too_large])
    sys.dont_write_bytecode = True
    gc.collect()
    return main


def _resource_modules(bindings: str) -> list[str]:
    """The modules that implement exported resources. Each is named after its interface.

    componentize-py would import them only after `load`, which is too late to watch their top-level code.
    """
    interfaces = (path for path in map(Path, contents.below(bindings)) if path.stem != "__init__")
    return [path.stem for path in interfaces if re.search(rb"(?m)^class \w+\(Protocol\):", path.read_bytes())]


def _import(name: str) -> ModuleType:
    try:
        return import_module(name)
    except ImportError as error:
        error.add_note("Packages must be installed in the project's .venv. The engine has no native extensions or TLS.")
        raise


def _preload(names: Iterable[str]) -> None:
    for name in names:
        with suppress(ImportError):
            import_module(name)


def _provide_pbkdf2() -> None:
    """Without the node's function, `hashlib` keeps lacking it, so that libraries can fall back to their own."""
    if os.path.isfile(f"{_PROJECT}/wattle_sdk/passwords.py") and not hasattr(hashlib, "pbkdf2_hmac"):
        passwords = import_module("wattle_sdk.passwords")
        if passwords._hashing.is_imported():
            vars(hashlib)["pbkdf2_hmac"] = passwords.pbkdf2_hmac


def _provide_http() -> None:
    if os.path.isfile(f"{_PROJECT}/wattle_sdk/_wasi_http.py"):
        if import_module("wattle_sdk._host").imported_version("wasi:http/outgoing-handler"):
            import_module("wattle_sdk._wasi_http").install()
