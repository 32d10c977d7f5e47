import os
import unittest
from pathlib import Path
from tempfile import TemporaryDirectory
from textwrap import dedent
from unittest import mock

from _wattle_build import contents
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

    def test_warnings_name_the_line_of_what_is_missing_or_frozen(self) -> None:
        source = """
            import os, threading, typing
            from datetime import datetime as moment
            import subprocess
            LOCK, STARTED = threading.Lock(), moment.now()
            def handle(port=os.environ["PORT"]):
                import nowhere_installed
                threading.Thread(target=print, args=[moment.today(), os.getenv("PORT")])
            try:
                import ssl
            except ImportError:
                pass
            if typing.TYPE_CHECKING:
                import multiprocessing
        """
        warnings = sorted(Sources(self.folder({"main.py": source}), ["main"]).warnings())
        expected = "3: .* processes", "4: `datetime.datetime.now` .* build", "5: `os.environ`", "6: .* not installed"
        for warning, pattern in zip(warnings, [*expected, "7: .* threads"], strict=True):
            self.assertRegex(warning, f"^main.py:{pattern}")
