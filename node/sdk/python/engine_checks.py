"""What `wattle component build` adds to the engine. These checks mean something only on a node."""

import gzip
import io
import os
import random
import sys
import tempfile
import zipfile
from datetime import datetime
from importlib import import_module, resources
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo, available_timezones

from http_checks import error_of

TOKYO = ZoneInfo("Asia/Tokyo")
GENERATOR, SEEDED, RESTORED = random.Random(), random.Random(7), random.Random()
AT_BUILD = GENERATOR.getstate()
RESTORED.setstate(SEEDED.getstate())


def lazy_imports() -> None:
    assert datetime.strptime("1 March 2026", "%d %B %Y") == datetime(2026, 3, 1)
    # The build can't see these names.
    for name in "email.mime.text", "statistics", "xml.dom.minidom":
        assert name not in sys.modules and import_module(name).__name__ == name


def codecs() -> None:
    for codec, text, encoded in (
        ("cp1252", "€", b"\x80"),
        ("utf-8-sig", "a", b"\xef\xbb\xbfa"),
        ("idna", "bücher.example", b"xn--bcher-kva.example"),
        ("shift_jis", "茶", b"\x92\x83"),
    ):
        assert (text.encode(codec), encoded.decode(codec)) == (encoded, text), codec


def time_zones() -> None:
    assert datetime.fromtimestamp(0, TOKYO).hour == 9
    offsets = [datetime(2040, month, 1, tzinfo=ZoneInfo("Europe/Berlin")).strftime("%z") for month in (1, 7)]
    assert offsets == ["+0100", "+0200"] and "Asia/Kolkata" in available_timezones()


def files() -> None:
    assert "[import_interface_names]" in resources.files("wattle_sdk").joinpath("componentize-py.toml").read_text()
    here = Path(__file__)
    assert here.stat().st_size == len(here.read_bytes()) and here in here.parent.glob("*.py")
    assert os.access(here, os.R_OK) and not os.access(here, os.W_OK)
    assert not any(here.with_name(name).exists() for name in ("app.toml", "test_fakes.py", ".venv"))


def temporary_files() -> None:
    # As openpyxl saves a sheet.
    with tempfile.NamedTemporaryFile("w+", suffix=".xml", delete=False) as created:
        created.write("overwritten")
    for mode, text in ("w", "thé\n"), ("a", "end"):
        with open(created.name, mode, encoding="utf-8") as file:
            file.write(text)
    with zipfile.ZipFile(io.BytesIO(), "w") as archive:
        archive.write(created.name, "sheet")
        assert archive.read("sheet").decode() == "thé\nend" and os.path.getsize(created.name) == 8
    os.remove(created.name)

    with tempfile.NamedTemporaryFile() as named, tempfile.SpooledTemporaryFile(max_size=2) as spooled:
        for one in named, spooled:
            one.write(b"abc")
            one.seek(5)
            one.write(b"fg")
            one.truncate(6)
            one.seek(1)
            assert one.read() == b"bc\0\0f"
        assert Path(named.name).read_bytes() == b"abc\0\0f"
    assert not os.path.exists(created.name) and not os.path.exists(named.name)

    with tempfile.NamedTemporaryFile() as upload:
        upload.write(gzip.compress(b"abc"))
        upload.seek(0)
        assert gzip.GzipFile(fileobj=upload).read() == b"abc"
        assert os.access(upload.name, os.R_OK | os.W_OK)

    options: dict[str, Any] = {"delete_on_close": False}  # since Python 3.12
    with tempfile.NamedTemporaryFile(**options) as reopened:
        name = reopened.name
        reopened.close()
        assert os.path.exists(name)
    del reopened
    assert not os.path.exists(name)

    for create in tempfile.mkstemp, tempfile.TemporaryDirectory:
        assert "no writable folder" in str(error_of(create))


def tracebacks() -> None:
    import traceback

    try:
        int("no number")
    except Exception:
        text = traceback.format_exc()
    assert 'engine_checks.py", line ' in text and 'int("no number")' in text, text


def watching_has_ended() -> None:
    assert all(isinstance(function, type(len)) for function in (os.urandom, random.random, GENERATOR.random))


def seeds() -> None:
    assert GENERATOR.getstate() != AT_BUILD
    assert SEEDED.getstate() == RESTORED.getstate() == random.Random(7).getstate()


ALL = lazy_imports, codecs, time_zones, files, temporary_files, tracebacks, watching_has_ended, seeds
