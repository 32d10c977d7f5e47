"""Recognizes the files of a project that must stay out of a component, which others may receive."""

import os
import re
from collections.abc import Container

_NAME = re.compile(r"\.(env|key|p12|pfx|jks|keystore|db|sqlite3?)(-wal|-shm|-journal)?$", re.IGNORECASE)
# In a PEM file, an SSH key, or the JSON of a cloud account.
_KEY = re.compile(rb"-----BEGIN [A-Z ]*PRIVATE KEY")
_EXAMINED_BYTES = 64 << 10


def is_private(path: str, ignored: Container[str]) -> bool:
    """`ignored` has the files and folders that Git ignores."""
    if path in ignored:
        return True
    if os.path.isdir(path):
        return os.path.isfile(f"{path}/pyvenv.cfg")
    if path.endswith(".py"):
        return False
    with open(path, "rb") as file:
        return bool(_NAME.search(path) or _KEY.search(file.read(_EXAMINED_BYTES)))
