"""What the engine lacks, or does differently from Python on a server."""

import hashlib
import re

from .uses import Use

_MISSING = {
    r"threading\.(Thread|Timer)|_thread\.start_new_thread|concurrent\.futures\.ThreadPoolExecutor|asyncio\.to_thread": (
        "the engine can't start threads: use a timer or a message"
    ),
    r"subprocess|multiprocessing|concurrent\.futures\.ProcessPoolExecutor|os\.(system|popen|fork)": (
        "the engine can't start processes"
    ),
    r"ssl|urllib\.request\.urlopen|http\.client\.HTTPSConnection": "the engine has no TLS: use wasi:http",
    r"asyncio\.(run|Runner|new_event_loop)": "the engine lacks asyncio's default event loop: call synchronous code",
    r"hashlib\.scrypt": "the engine lacks `hashlib.scrypt`: hash passwords with `wattle_sdk.passwords`",
    r"sqlite3\.connect": "`sqlite3` keeps nothing, and its `random()` repeats in each call: use `wattle_sdk.dbapi`",
    r"tempfile\.(mk[sd]temp|(Named)?Temporary\w+)": "a component has no writable files: use `io.BytesIO`",
    r"compression\.(bz2|lzma|zstd)": "the engine can compress only with zlib and gzip",
    r"time\.tzset": "the local time zone is always UTC: use `zoneinfo`",
}

_FROZEN = re.compile(
    r"os\.(environ(\.get)?|getenv|urandom)|time\.(time|monotonic|perf_counter)(_ns)?"
    r"|datetime\.(datetime\.(now|utcnow|today)|date\.today)|uuid\.uuid[1467]"
    r"|secrets\.(token_\w+|choice|rand\w+)|random\.(?!seed)[a-z]\w+"
)


def reason(use: Use) -> str | None:
    """Why the code may not do what its author expects."""
    if use.is_evaluated_at_build and _FROZEN.fullmatch(use.name):
        return f"`{use.name}` is evaluated once, during the build, and every call gets that value: move it to a handler"
    if use.name == "hashlib.pbkdf2_hmac" and not hasattr(hashlib, "pbkdf2_hmac"):
        return "`hashlib.pbkdf2_hmac` is computed by the node: run `wattle add passwords`"
    return next((text for names, text in _MISSING.items() if re.match(rf"({names})(\.|$)", use.name)), None)
