"""What the engine lacks, or does differently from Python on a server."""

import hashlib
import re
import sys
from typing import Any, NoReturn

from . import frozen, no_tls, temporary
from .uses import Use

NO_HTTP = "the component does not import outgoing HTTP: run `wattle add http --host HOST`"

_MISSING = {
    r"threading\.(Thread|Timer)|_thread\.start_new_thread|concurrent\.futures\.ThreadPoolExecutor|asyncio\.to_thread": (
        "the engine can't start threads: use a timer or a message"
    ),
    r"subprocess|multiprocessing|concurrent\.futures\.ProcessPoolExecutor|os\.(system|popen|fork)": (
        "the engine can't start processes"
    ),
    r"ssl": no_tls.REASON,
    r"requests|urllib3|httpx|aiohttp": "this client needs sockets, and the engine has no TLS: use `urllib.request`",
    r"asyncio\.(run|Runner|new_event_loop)": "the engine lacks asyncio's default event loop: call synchronous code",
    r"hashlib\.scrypt": "the engine lacks `hashlib.scrypt`: hash passwords with `wattle_sdk.passwords`",
    r"sqlite3\.connect": "`sqlite3` keeps nothing, and its `random()` repeats in each call: use `wattle_sdk.dbapi`",
    r"tempfile\.(mk[sd]temp|gettempdir|TemporaryDirectory)": temporary.NO_FOLDER,
    r"compression\.(bz2|lzma|zstd)": "the engine can compress only with zlib and gzip",
    r"time\.tzset": "the local time zone is always UTC: use `zoneinfo`",
}

_HTTP_CLIENTS = re.compile(r"urllib\.request\.(urlopen|build_opener)|http\.client\.HTTPS?Connection")

# `frozen` can't watch these, because the methods of `datetime` can't be replaced.
_CLOCKS = re.compile(r"time\.(time|monotonic|perf_counter)(_ns)?|datetime\.(datetime\.(now|utcnow|today)|date\.today)")


def reason(use: Use) -> str | None:
    """Why the code may not do what its author expects."""
    if use.is_evaluated_at_build and _CLOCKS.fullmatch(use.name):
        return f"`{use.name}` is evaluated {frozen.ADVICE}"
    if use.name == "hashlib.pbkdf2_hmac" and not hasattr(hashlib, "pbkdf2_hmac"):
        return "`hashlib.pbkdf2_hmac` is computed by the node: run `wattle add passwords`"
    if _HTTP_CLIENTS.fullmatch(use.name) and not has_http():
        return NO_HTTP
    return next((text for names, text in _MISSING.items() if re.match(rf"({names})(\.|$)", use.name)), None)


def has_http() -> bool:
    return "wattle_sdk._wasi_http" in sys.modules


def explain_missing_http(urllib: Any) -> None:
    """Otherwise `urllib.request` calls `https` an unknown type of URL, and for `http` says only "Permission denied"."""
    open_socket = urllib.HTTPHandler.http_open

    def refuse(*_arguments: object) -> NoReturn:
        raise urllib.URLError(NO_HTTP)

    def http_open(handler: object, request: object) -> object:
        # A link to sockets may allow it.
        try:
            return open_socket(handler, request)
        except urllib.URLError as error:
            if isinstance(error.reason, PermissionError):
                refuse()
            raise

    urllib.UnknownHandler.https_open, urllib.HTTPHandler.http_open = refuse, http_open
