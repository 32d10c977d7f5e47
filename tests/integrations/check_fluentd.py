"""Collects a node's logs with Fluentd, through restarts of both."""

import json
import shutil
from contextlib import suppress
from urllib.error import HTTPError

from lab import FILES, Lab, Skipped, eventually, get, stop

FLUENTD = "fluentd --no-supervisor --config fluent.conf --plugin plugin"


def check(lab: Lab) -> None:
    if not shutil.which("fluentd"):
        raise Skipped("Fluentd is not installed: gem install fluentd")
    lab.copy(FILES / "fluentd")
    lab.env["FLUENT_STATE"] = str(lab.folder)
    lab.run("fluentd --version")
    lab.node("--log-json")
    # The counter logs each request that its store refuses.
    manifest = lab.counter()
    manifest.write_text(manifest.read_text().replace('to = "counts"', 'to = "counts"\nbuckets = ["none"]'))
    lab.ask("wattle deploy counter --no-build")

    def events(tag: str) -> list[str]:
        lines = (lab.folder / "fluentd.log").read_text().split("\n")[:-1]
        return [line.partition(f" {tag}: ")[2] for line in lines if f" {tag}: " in line]

    def logged() -> list[int]:
        return [json.loads(line)["number"] for line in lab.ask("wattle logs --json").splitlines()]

    def log_a_line() -> bool:
        before = logged()
        with suppress(HTTPError):
            get("http://127.0.0.1:8080/")
        return logged() != before

    def is_complete() -> bool:
        return [json.loads(event)["number"] for event in events("wattle.component")] == logged()

    for _ in range(2):
        eventually("a line is logged while Fluentd is stopped", log_a_line)
        fluentd = lab.start("fluentd", FLUENTD)
        eventually("Fluentd has each line once", is_complete)
        lab.ask("wattle leave; wattle up -d")
        eventually("a line is logged after a restart of the node", log_a_line)
        eventually("Fluentd has each line once", is_complete)
        stop(fluentd)
    assert json.loads(events("wattle.node")[0])["level"] == "INFO"
    print(events("wattle.component")[0], events("wattle.node")[0], sep="\n")
