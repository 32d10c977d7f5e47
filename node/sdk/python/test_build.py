import os
import random
import sys
import unittest
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory
from textwrap import dedent
from types import ModuleType
from unittest import mock

import _wattle_build
from _wattle_build import contents, lacks, no_tls, seeds
from _wattle_build.frozen import Watch
from _wattle_build.sources import Sources


class Build(unittest.TestCase):
    def folder(self, files: dict[str, str]) -> str:
        folder = TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        for name, text in files.items():
            path = Path(folder.name, name)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(dedent(text).lstrip())
        return folder.name

    def importable(self, files: dict[str, str]) -> str:
        folder = self.folder(files)
        self.enterContext(mock.patch.object(sys, "path", [folder, *sys.path]))
        self.enterContext(mock.patch.dict(sys.modules))
        return folder

    def test_private_files_are_left_out_and_data_files_are_named(self) -> None:
        files = dict.fromkeys(["__init__.py", "page.html", "prod.env", "tls.key", "instance/dev.sqlite"], "")
        files |= dict.fromkeys(["venv/pyvenv.cfg", "venv/lib/a.py", "uploads/a.txt", "local.py"], "")
        files |= {"account.json": '{"key": "-----BEGIN PRIVATE KEY-----"}', "public.pem": "-----BEGIN PUBLIC KEY-----"}
        folder = self.folder({f"app/{name}": text for name, text in files.items()})
        sources = Sources(folder, ["app"], ["app/uploads/", "app/local.py", ""])
        self.assertCountEqual(map(os.path.basename, sources.files["app"]), ["__init__.py", "page.html", "public.pem"])
        packed, left = sources.notes(sources.files["app"])
        self.assertEqual(packed, "data files in the component: app/page.html, app/public.pem")
        private = "account.json", "instance/dev.sqlite", "local.py", "prod.env", "tls.key", "uploads", "venv"
        self.assertEqual(left.partition(": ")[2].split(", "), [f"app/{name}" for name in private])

    def test_random_values_and_variables_that_the_import_reads_are_reported(self) -> None:
        main = """
            import os, random, secrets, uuid, library
            def create_app():
                return secrets.token_hex(), os.environ.get("DB", "default")
            app = create_app()
            copy = dict(os.environ)
            is_debug = "DEBUG" in os.environ
            number = random.Random().random()
            number = random.randrange(9)
            name = uuid.uuid4()
            fixed, unused, setting = random.Random(7).random(), random.Random(), library.setting()
            def handle(read=os.urandom):
                return read(1), os.getenv("DB")
        """
        self.importable({"library.py": "import os\nKEY = os.urandom(1)\nsetting = lambda: os.getenv('LIBRARY')"})
        watch = Watch(self.importable({"main.py": main}))
        replaced = os, random.Random, type(os.environ)
        before = [dict(vars(owner)) for owner in replaced]
        self.enterContext(mock.patch.object(random, "seed", random.seed))
        with seeds.renewed_in_each_instance() as is_renewed, watch.active(is_renewed):
            module = import_module("main")
        module.handle()
        self.assertEqual([dict(vars(owner)) for owner in replaced], before)
        expected = [f"main.py:{line}: a random value" for line in (3, 7, 8, 9)]
        expected += [f"main.py:{line}: `os.environ`" for line in (3, 5, 6)]
        self.assertCountEqual([warning.partition(" is read")[0] for warning in watch.warnings()], expected)

    def test_only_an_interface_with_resources_has_a_module_of_the_project(self) -> None:
        bindings = dict.fromkeys(["__init__.py", "counters.py"], "class Counter(Protocol):\n    pass")
        folder = self.folder(bindings | {"handler.py": "from typing import Protocol\nclass Request:\n    pass"})
        self.assertEqual(_wattle_build._resource_modules(folder), ["counters"])

    def test_only_an_import_of_ssl_that_would_fail_the_build_gets_the_stand_in(self) -> None:
        files = {"careful.py": "try:\n    import tokens\nexcept ImportError:\n    tokens = None"}
        self.importable(files | {"tokens.py": "from ssl import SSLContext", "ssl.py": "raise ImportError"})
        sys.modules.pop("ssl", None)
        with no_tls.importable():
            self.assertIsNone(_wattle_build._import("careful").tokens)
            tokens = _wattle_build._import("tokens")
        for function in tokens.SSLContext, sys.modules["ssl"].create_default_context:
            self.assertRaisesRegex(NotImplementedError, "no TLS", function)

    def test_only_what_the_code_can_import_is_taken_from_the_project(self) -> None:
        taken = {
            "main.py": "def handle():\n    import late, loose.module",
            "late.py": "from importlib import import_module\nimport_module('pages')",
            "loose/module.py": "",
            "pages/__init__.py": "",
            "pages/index.html": "",
            "pages/test_pages.py": "import deploy",
        }
        left = dict.fromkeys(["deploy.py", "loose/token.txt", "pages/.env", "publisher.key"], "")
        folder = self.folder(taken | left)
        found = Sources(folder, ["main"]).files.values()
        self.assertCountEqual([os.path.relpath(file, folder) for files in found for file in files], taken)

    def test_a_package_brings_its_dependencies_without_extras_up_to_a_limit(self) -> None:
        files = {"vendored.py": "", "Web_Kit-1.dist-info/RECORD": "webkit/a.py,,\nWeb_Kit-1.dist-info/RECORD,,\n../x,,"}
        files["Web_Kit-1.dist-info/METADATA"] = "Requires-Dist: Big.Data>=1\nRequires-Dist: lint; extra == 'dev'"
        for name in "big_data", "lint":
            files |= {f"{name}-1.dist-info/RECORD": f"{name}.py,,", f"{name}-1.dist-info/METADATA": ""}
            files[f"{name}.py"] = "#" * 1000
        folder = self.folder(files | dict.fromkeys(["webkit/a.py", "webkit/a.so", "webkit/tests/b.py"], ""))
        small = ["METADATA", "RECORD", "a.py", "vendored.py"]

        packages = contents.of_packages(["webkit", "vendored"], [folder]).items()
        selected, warnings = contents.within_limit(packages)
        self.assertEqual((sorted(map(os.path.basename, selected)), warnings), (sorted([*small, "big_data.py"]), []))
        with mock.patch.object(contents, "MAX_PACKAGE_BYTES", 1000):
            selected, [warning] = contents.within_limit(packages)
        self.assertCountEqual(map(os.path.basename, selected), small)
        self.assertIn("`big-data` are left out", warning)

    def test_a_client_that_cannot_send_requests_is_reported(self) -> None:
        source = "from urllib.request import urlopen\ndef handle():\n    urlopen('https://a')\n    import requests"
        sources = Sources(self.folder({"main.py": source}), ["main"])
        import_module("urllib.request")
        missing, client = sources.warnings()
        self.assertRegex(client, "^main.py:4: .* use `urllib.request`")
        self.assertRegex(missing, "^main.py:1: .* run `wattle add http")
        with mock.patch.dict(sys.modules, {"wattle_sdk._wasi_http": mock.Mock()}):
            self.assertEqual(sources.warnings(), [client])

    def test_a_request_without_the_import_says_what_to_run(self) -> None:
        self.enterContext(mock.patch.dict(os.environ, no_proxy="*"))
        self.enterContext(mock.patch("socket.create_connection", side_effect=PermissionError))
        source = Path(str(import_module("urllib.request").__file__)).read_text()
        # A copy of the module as it is in the engine, which has no TLS.
        self.enterContext(mock.patch.dict(vars(import_module("http.client")))).pop("HTTPSConnection")
        urllib = ModuleType("urllib.request")
        exec(source, vars(urllib))
        lacks.explain_missing_http(urllib)
        for url in "http://erp.example", "https://erp.example":
            self.assertRaisesRegex(OSError, "run `wattle add http", urllib.urlopen, url)

    def test_warnings_name_the_line_of_what_is_missing_or_frozen(self) -> None:
        source = """
            import os, threading, typing
            from datetime import datetime as moment
            import subprocess
            LOCK, STARTED = threading.Lock(), moment.now()
            def handle(port=moment.utcnow()):
                import nowhere_installed
                threading.Thread(target=print, args=[moment.today(), os.getenv("PORT")])
            try:
                import ssl
            except ImportError:
                pass
            if typing.TYPE_CHECKING:
                import multiprocessing
            def create_app():
                return date.today()
            from datetime import date
            app = create_app()
        """
        # As in a build, where the source's own imports have run.
        for name in "datetime", "subprocess", "threading":
            import_module(name)
        warnings = sorted(Sources(self.folder({"main.py": source}), ["main"]).warnings())
        expected = "3: .* processes", "4: `datetime.datetime.now` .* build", "5: .*utcnow", "6: .* not installed"
        for warning, pattern in zip(warnings, ["15: .*date.today", *expected, "7: .* threads"], strict=True):
            self.assertRegex(warning, f"^main.py:{pattern}")
