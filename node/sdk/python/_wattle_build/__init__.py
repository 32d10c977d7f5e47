"""Loads a component's main module during `wattle component build`.

componentize-py imports one module, and saves the interpreter's memory as the component. The files that were readable
then don't exist on a node, so this package keeps them in that memory.
"""

import gc
import hashlib
import os
import sys
from collections.abc import Iterable
from contextlib import suppress
from importlib import import_module
from types import ModuleType

from . import contents, seeds
from .archive import Archive
from .sources import Sources

# componentize-py numbers the folders of `--python-path`.
_PROJECT = "/0"
_SCRATCH = "/1"

# The interpreter imports these by itself, at a time when each call to the component would have to pay for it.
_PRELOADED = "_strptime", "encodings.ascii", "encodings.latin_1", "encodings.unicode_escape", "traceback"


def load(name: str) -> ModuleType:
    """Imports the main module, and leaves the build's warnings in the file `warnings`."""
    # The standard library is unpacked anew for each build. Here its bytecode outlasts that.
    sys.pycache_prefix = f"{_PROJECT}/__pycache__/wattle"
    archive = Archive()
    archive.mount()
    zones = f"{_SCRATCH}/time-zones"
    # Only now, because it keeps its own reference to `open`.
    import_module("zoneinfo").reset_tzpath([zones])
    _provide_pbkdf2()

    with seeds.renewed_in_each_instance():
        main = _import(name)
    # A module that implements an exported resource is named after its interface, and is imported after this one.
    exports = [os.path.basename(file).removesuffix(".py") for file in contents.below("/world/wit_world/exports")]
    sources = Sources(_PROJECT, [name, *exports])
    _preload([*_PRELOADED, *sources.standard_imports()])

    installed = [folder for folder in sys.path if folder[1:].isdigit() and folder not in (_PROJECT, _SCRATCH)]
    packages = contents.of_packages(sources.imported_names(), installed)
    files, too_large = contents.within_limit([*sources.files.items(), *packages.items()])
    archive.pack([*contents.of_engine(), *contents.below(zones), *files])
    with open(f"{_SCRATCH}/warnings", "w") as file:
        file.writelines(f"{warning}\n" for warning in [*sources.warnings(), *too_large])
    sys.dont_write_bytecode = True
    gc.collect()
    return main


def _import(name: str) -> ModuleType:
    try:
        return import_module(name)
    except ImportError as error:
        error.add_note(
            "Packages must be installed in the project's .venv. The engine has no native extensions or `ssl`."
        )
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
