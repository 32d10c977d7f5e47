"""What the engine lacks, or does differently from Python on a server."""

import hashlib
import re

from . import frozen, no_tls
from .uses import Use

_MISSING = {
    r"threading\.(Thread|Timer)|_thread\.start_new_thread|concurrent\.futures\.ThreadPoolExecutor|asyncio\.to_thread": (
        "the engine can't start threads: use a timer or a message"
    ),
    r"subprocess|multiprocessing|concurrent\.futures\.ProcessPoolExecutor|os\.(system|popen|fork)": (
        "the engine can't start processes"
    ),
    r"ssl|urllib\.request\.urlopen|http\.client\.HTTPSConnection": no_tls.REASON,
    r"asyncio\.(run|Runner|new_event_loop)": "the engine lacks asyncio's default event loop: call synchronous code",
    r"hashlib\.scrypt": "the engine lacks `hashlib.scrypt`: hash passwords with `wattle_sdk.passwords`",
    r"sqlite3\.connect": "`sqlite3` keeps nothing, and its `random()` repeats in each call: use `wattle_sdk.dbapi`",
    r"tempfile\.(mk[sd]temp|(Named)?Temporary\w+)": "a component has no writable files: use `io.BytesIO`",
    r"compression\.(bz2|lzma|zstd)": "the engine can compress only with zlib and gzip",
    r"time\.tzset": "the local time zone is always UTC: use `zoneinfo`",
}

# `frozen` can't watch these, because the methods of `datetime` can't be replaced.
_CLOCKS = re.compile(r"time\.(time|monotonic|perf_counter)(_ns)?|datetime\.(datetime\.(now|utcnow|today)|date\.today)")


def reason(use: Use) -> str | None:
    """Why the code may not do what its author expects."""
    if use.is_evaluated_at_build and _CLOCKS.fullmatch(use.name):
        return f"`{use.name}` is evaluated {frozen.ADVICE}"
    if use.name == "hashlib.pbkdf2_hmac" and not hasattr(hashlib, "pbkdf2_hmac"):
        return "`hashlib.pbkdf2_hmac` is computed by the node: run `wattle add passwords`"
    return next((text for names, text in _MISSING.items() if re.match(rf"({names})(\.|$)", use.name)), None)
