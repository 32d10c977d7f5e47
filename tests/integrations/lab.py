"""The folder, processes and simulated machines of one check. Its network has no route to the outside."""

import json
import os
import shutil
import subprocess
import time
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
FILES = ROOT / "examples/integrations"
# The address of the checks on the network of the machines.
HOST = "10.77.0.254"
COMMAND_SECONDS = 900
PATIENCE_SECONDS = 120


class Skipped(Exception):
    """A tool is missing."""


def isolate(packages: Path) -> None:
    """Sets up the new namespaces, and unpacks the packaged program."""
    script = f"""
        mount -t tmpfs wattle /run
        ip link set lo up
        ip link add lan up address 02:00:00:00:00:fe type bridge
        ip address add {HOST}/24 dev lan
        tar -xf "$0"/*.tar.gz -C /run --strip-components 1
    """
    subprocess.run(["sh", "-ec", script, packages], check=True)


def eventually(what: str, condition: Callable[[], object]) -> None:
    deadline, seen = time.monotonic() + PATIENCE_SECONDS, ""
    while time.monotonic() < deadline:
        try:
            if condition():
                print(f"ok: {what}")
                return
        except (OSError, AssertionError) as error:
            seen = str(error)
        time.sleep(0.5)
    raise AssertionError(f"timed out: {what}\n{seen}")


def get(url: str) -> str:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=30) as response:
        return str(response.read().decode())


def stop(process: subprocess.Popen[bytes]) -> None:
    process.terminate()
    try:
        process.wait(30)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


def alive(nodes: str) -> set[str]:
    """The ids of the live nodes in the output of `wattle nodes --json`."""
    return {node["id"] for node in json.loads(nodes)["nodes"] if node["standing"] == "alive"}


class Lab(ExitStack):
    def __init__(self, folder: Path, packages: Path, debian: Path) -> None:
        super().__init__()
        self.folder, self.packages, self.debian = folder, packages, debian
        self.env = {
            "PATH": f"/run/bin:{os.environ['PATH']}",
            "HOME": str(folder),
            "XDG_RUNTIME_DIR": str(folder),
            "LANG": "C.UTF-8",
            "NO_COLOR": "1",
            "WATTLE_DATA": str(folder / "node"),
            # Terraform's update check and telemetry.
            "CHECKPOINT_DISABLE": "1",
        }

    def ask(self, command: str, status: int = 0, stdin: str = "", **env: str) -> str:
        """Runs a shell command, and returns its standard output."""
        done = subprocess.run(
            ["bash", "-eo", "pipefail", "-c", command],
            cwd=self.folder,
            env={**self.env, **env},
            input=stdin,
            text=True,
            capture_output=True,
            timeout=COMMAND_SECONDS,
        )
        assert done.returncode == status, f"`{command}` exited with {done.returncode}:\n{done.stdout}{done.stderr}"
        return done.stdout.strip()

    def run(self, command: str, status: int = 0, **env: str) -> str:
        """Like `ask`, with standard error, and prints the end of the output."""
        output = self.ask(f"exec 2>&1; {command}", status, **env)
        print(f"$ {command}", *[line for line in output.splitlines() if line][-6:], sep="\n  ")
        return output

    def start(self, name: str, command: str) -> subprocess.Popen[bytes]:
        """Runs a program until the check ends, with its output in NAME.log."""
        with open(self.folder / f"{name}.log", "ab") as log:
            words = ["bash", "-c", f"exec {command}"]
            process = subprocess.Popen(words, cwd=self.folder, env=self.env, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.callback(stop, process)
        return process

    def write(self, name: str, text: str) -> Path:
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def copy(self, source: Path, name: str = ".") -> None:
        ignored = shutil.ignore_patterns("target", "build", ".terraform", "*.tfstate*")
        shutil.copytree(source, self.folder / name, dirs_exist_ok=True, ignore=ignored)

    def yaml(self, text: str) -> Any:
        """The list of documents in a YAML text."""
        return json.loads(self.ask("yq --slurp .", stdin=text))

    def machine(self, name: str, number: int) -> str:
        """Creates the network namespace `name`, and returns its address."""
        self.ask(f"""
            ip netns add {name}
            ip link add {name} up master lan type veth peer eth0 address 02:00:00:00:00:{number:02x} netns {name}
            ip -n {name} address add 10.77.0.{number}/24 dev eth0
            ip -n {name} link set eth0 up
            ip -n {name} link set lo up
        """)
        self.callback(self.ask, f"ip link delete {name}; ip netns delete {name}")
        return f"10.77.0.{number}"

    def node(self, flags: str = "", data: str = "node") -> None:
        """Starts a node in the background. The first creates a mesh, and serves HTTP on port 8080."""
        self.ask(f"wattle up -d --no-mdns --data {data} {flags}")
        self.callback(self.ask, f"wattle leave --data {data}")

    def remote(self) -> tuple[str, str]:
        """Starts a node with a remote API. Returns its URL and the id of its mesh."""
        self.node("--api 127.0.0.1:4748")
        nodes = self.ask("wattle nodes --json")
        return f"https://127.0.0.1:4748#{alive(nodes).pop()}", json.loads(nodes)["mesh"]

    def counter(self) -> Path:
        """Creates the built project `counter`, and returns its manifest."""
        self.copy(ROOT / "examples/counter", "counter")
        self.ask(f"install -D '{ROOT}/node/cli/src/demo/counter.wasm' counter/build/counter.wasm")
        return self.folder / "counter/app.toml"
