"""Runs each query of the dashboard, and the alerting rule, in a Prometheus that scrapes three nodes."""

import json
import re
from contextlib import suppress
from urllib.error import HTTPError
from urllib.parse import urlencode

from lab import FILES, Lab, alive, eventually, get

# A component at each site, with a replicated store, and one whose requests fail.
APP = """
app = "counter"
http = [{ component = "counter" }, { component = "denied", path = "/denied" }]
link = [{ from = "denied", contract = "wasi:keyvalue", to = "counts", buckets = ["none"] }]
component.counter = { wasm = "build/counter.wasm", per = "cell", uses = ["counts"] }
component.denied = { wasm = "build/counter.wasm" }
provider.counts = { contract = "wasi:keyvalue", replicas = 3 }
"""


def check(lab: Lab) -> None:
    lab.node("--metrics 9460 --label cell=north")
    for number in [1, 2]:
        flags = f"--metrics 946{number} --label cell=north --listen 127.0.0.1:475{number} --invite $(wattle invite)"
        lab.node(flags, f"node-{number}")
    eventually("three nodes form a mesh", lambda: len(alive(lab.ask("wattle nodes --json"))) == 3)
    lab.counter().write_text(APP)
    lab.ask("wattle deploy counter --no-build")
    targets = [f"127.0.0.1:946{number}" for number in range(3)]
    job = {"job_name": "wattle", "scrape_interval": "2s", "static_configs": [{"targets": targets}]}
    rules = [str(FILES / "prometheus/wattle-rules.yml")]
    config = {"global": {"evaluation_interval": "2s"}, "rule_files": rules, "scrape_configs": [job]}
    lab.write("prometheus.yml", json.dumps(config))
    lab.run("prometheus --version 2>&1 | sed -n 1p")
    lab.start("prometheus", "prometheus --web.listen-address 127.0.0.1:9090")
    eventually("Prometheus scrapes them", lambda: query("sum(up)") == ["3"])

    dashboard = json.loads((FILES / "grafana/wattle.json").read_text())
    queries = [(panel["title"], target["expr"]) for panel in dashboard["panels"] for target in panel["targets"]]
    for variable in dashboard["templating"]["list"]:
        if found := re.fullmatch(r"label_values\((\w+), (\w+)\)", variable["query"]):
            queries.append((f"variable {variable['name']}", f'{found[1]}{{{found[2]}!=""}}'))
    for title, expression in queries:
        expression = expression.replace("$node", ".+").replace("$app", "counter").replace("$__rate_interval", "1m")
        eventually(title, lambda: query(expression))
        print("   ", *query(expression))

    alert = 'ALERTS{alertname="WattleProblem",id="handler-failing/counter/north"}'
    eventually("the failing route is one alert", lambda: query(alert) == ["1"])


def query(expression: str) -> list[str]:
    """Sends some requests to the app, and returns the values of `expression`."""
    for path in ["", "denied"]:
        with suppress(HTTPError):
            get(f"http://127.0.0.1:8080/{path}")
    result = json.loads(get("http://127.0.0.1:9090/api/v1/query?" + urlencode({"query": expression})))["data"]["result"]
    return [series["value"][1] for series in result if series["value"][1] != "NaN"]
