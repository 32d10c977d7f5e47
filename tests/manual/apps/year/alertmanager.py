"""Runs an Alertmanager for year-alerts.scene, and writes what it passes on to $SCENE/alerts: `firing ID` or `resolved ID`.

The scene moves the clocks of its machines, but can't move that of a Go program. So alerts arrive at port 9090, and go on to
Alertmanager with their times moved back.
"""

import json
import os
import subprocess
import urllib.request
from datetime import datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

SCENE = Path(os.environ["SCENE"])


def forward(alerts: list[dict]) -> None:
    offset = timedelta(seconds=int((SCENE / "offset").read_text()))
    for alert in alerts:
        for key in ("startsAt", "endsAt"):
            alert[key] = (datetime.fromisoformat(alert[key]) - offset).isoformat()
    headers = {"Content-Type": "application/json"}
    url = "http://127.0.0.1:9093/api/v2/alerts"
    urllib.request.urlopen(urllib.request.Request(url, json.dumps(alerts).encode(), headers))


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path == "/receiver":
            with open(SCENE / "alerts", "a") as log:
                print(body["status"], body["groupLabels"]["id"], file=log)
        else:
            forward(body)
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()


config = {
    "route": {"receiver": "log", "group_by": ["id"], "group_wait": "0s", "group_interval": "1s"},
    "receivers": [{"name": "log", "webhook_configs": [{"url": "http://127.0.0.1:9090/receiver"}]}],
}
Path("alertmanager.yml").write_text(json.dumps(config))
subprocess.Popen(
    ["prometheus-alertmanager", "--config.file=alertmanager.yml", "--storage.path=alertmanager"]
    + ["--cluster.listen-address=", "--web.listen-address=127.0.0.1:9093"]
)
ThreadingHTTPServer(("", 9090), Handler).serve_forever()
