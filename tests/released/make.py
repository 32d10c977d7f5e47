#!/usr/bin/env python3
"""Lets a released `wattle` write the fixtures that README.md describes. Needs Linux and strace.

Usage: make.py WATTLE GUESTS OUT
"""

import argparse
import gzip
import http.client
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import tarfile
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

TIMEOUT_SECONDS = 60

# Nodes remember the addresses of their peers, and dial them when a test starts them again. These ports are below those
# that tests allocate, and below the ephemeral range.
HOST = "127.0.3.1"
PORTS = {"a": 7301, "b": 7302, "c": 7303, "office": 7304, "ship": 7305}

CONTRACTS = {"keys": "wasi:keyvalue", "bank": "wattle:sql", "files": "wasi:blobstore"}

# Variants of `Standing` in mesh/core/src/consensus/saved.rs.
MEMBER = 3
DISSOLVING = 7

RECORD_KINDS = ["app", "app-version", "offline-site", "store-homes", "update-verdicts"]

# With its length.
SIGNATURE_BYTES = 65

ROUTES = [
    "/v1/nodes",
    "/v1/apps",
    "/v1/apps/shop/record",
    "/v1/history/app/shop",
    "/v1/links",
    "/v1/stores",
    "/v1/survive",
    "/v1/upgrade",
    "/v1/outbox",
    "/v1/outbox/holders",
    "/v1/outbox/parked",
    "/v1/bundles",
    "/v1/traffic",
    "/v1/transfers",
    "/v1/metrics",
]


class Failed(Exception):
    """A command or a request has failed, or a condition does not hold."""


def require(condition: object, problem: object) -> None:
    if not condition:
        raise Failed(problem)


def eventually(attempt: Callable[[], object]) -> None:
    """Repeats `attempt` until it raises no error."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        try:
            attempt()
            return
        except (Failed, OSError):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


class Mesh:
    """A folder with the keys, the signed guests and the data folders of one mesh."""

    def __init__(self, program: Path, guests: Path, folder: Path, cleanup: ExitStack) -> None:
        self.program = program
        self.folder = folder
        self.cleanup = cleanup
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(folder)}

        folder.mkdir()
        self.run("mesh", "init", "--out", "mesh.key")
        self.publisher = self.run("key", "new", "--out", "publisher.key").strip()
        for guest in ["teller.wasm", "clerk.wasm", "keeper.wasm"]:
            shutil.copyfile(guests / guest, folder / guest)
            self.run("sign", guest, "--key", "publisher.key")

    def run(self, *words: str) -> str:
        done = subprocess.run(
            [self.program, *words], cwd=self.folder, env=self.environment, capture_output=True, text=True
        )
        require(done.returncode == 0, f"wattle {' '.join(words)}: {done.stdout}{done.stderr}")
        return done.stdout

    def archive(self, file: Path, *names: str) -> None:
        """Packs files and folders of the mesh, without compiled code and without the user's name."""

        def portable(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
            entry.uid = entry.gid = 0
            entry.uname = entry.gname = ""
            entry.mtime = int(entry.mtime)
            return None if Path(entry.name).name == "code" else entry

        with gzip.GzipFile(file, "wb", mtime=0) as packed, tarfile.open(fileobj=packed, mode="w") as archive:
            for name in names:
                archive.add(self.folder / name, name, filter=portable)


class Node:
    """A node, which finds the other nodes of its cell through their host directory."""

    def __init__(self, mesh: Mesh, name: str, cell: str | None = None) -> None:
        self.mesh = mesh
        self.name = name
        self.cell = cell
        self.data = mesh.folder / name
        self.start("--mesh-key", "mesh.key")

    def start(self, *admission: str) -> None:
        flags = ["--name", self.name, "--label", f"name={self.name}", "--trust", self.mesh.publisher, "--no-mdns"]
        flags += ["--listen", f"{HOST}:{PORTS[self.name]}", "--http", "127.0.0.1:0", *admission]
        if self.cell:
            flags += ["--label", f"cell={self.cell}"]

        # Unlike --host-directory, the variable leaves no path in the node's settings.
        environment = {**self.mesh.environment, "XDG_RUNTIME_DIR": str(self.mesh.folder / f"run-{self.cell}")}
        with open(self.mesh.folder / f"{self.name}.log", "a") as log:
            command = [str(self.mesh.program), "up", "--data", self.name, *flags]
            self.process = subprocess.Popen(command, cwd=self.mesh.folder, env=environment, stdout=log, stderr=log)
        self.mesh.cleanup.callback(self.process.kill)
        eventually(lambda: self.api("/v1/nodes"))

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        self.process.send_signal(how)
        self.process.wait(TIMEOUT_SECONDS)

    def run(self, *words: str) -> str:
        return self.mesh.run(*words, "--data", self.name)

    def apply(self, manifest: str) -> None:
        (self.mesh.folder / "app.toml").write_text(manifest)
        self.run("apply", "app.toml")

    def api(self, route: str) -> Any:
        connection = http.client.HTTPConnection("wattle")
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.connect(str(self.data / "api.sock"))
        return json.loads(get(connection, "wattle", route))

    def tell(self, app: str, *paths: str) -> None:
        """Sends each request to the teller of `app`, exactly once."""
        address = next(node["http"] for node in self.api("/v1/nodes")["nodes"] if node["self"])
        for path in paths:
            get(http.client.HTTPConnection(address), app, path)

    def sees(self, count: int) -> None:
        eventually(lambda: require(self.run("nodes").count(" alive ") == count, f"{self.name} lacks a peer"))

    def prints(self, expected: str, *words: str) -> None:
        """Waits until the last line of a command's output is `expected`."""
        eventually(lambda: require(self.run(*words).splitlines()[-1:] == [expected], f"{words} is not {expected}"))

    def has_settled_stores(self) -> None:
        def check() -> None:
            for store in self.api("/v1/stores"):
                replication = store["replication"]
                require(replication["complete"] and not any(one["lag"] for one in replication["members"]), store)

        eventually(check)


def get(connection: http.client.HTTPConnection, host: str, path: str) -> str:
    connection.request("GET", path, headers={"host": host})
    response = connection.getresponse()
    body = response.read().decode()
    connection.close()
    require(response.status == 200, f"{host}{path}: {response.status} {body}")
    return body


def on(*names: str) -> str:
    return f"on = {{ name = {json.dumps(names)} }}\n"


def teller(app: str, placement: str, **stores: str) -> str:
    """The manifest of a teller that serves the host `app`. Each keyword is a store, with its settings."""
    text = f'app = "{app}"\n[[http]]\ncomponent = "teller"\nhost = "{app}"\n'
    text += f'[component.teller]\nwasm = "teller.wasm"\nreplicas = "all"\nuses = {json.dumps(list(stores))}\n'
    text += placement
    for name, settings in stores.items():
        text += f'[provider.{name}]\ncontract = "{CONTRACTS[name]}"\n{settings}'
    return text


def fill(node: Node, app: str, number: int) -> None:
    """Writes `number` to the key `count` and the object `photo`, and transfers it between two accounts of 1,000."""
    eventually(lambda: node.tell(app, "/get/count", "/prepare", "/open/2/1000"))
    node.tell(app, f"/add/count/{number}", f"/upload/photo/{number}", f"/transfer/1/0/1/{number}")


def booking(what: str) -> str:
    """The body of a message that makes a clerk book `what`."""
    return f"INSERT INTO booked VALUES ('{what}')"


def sell(node: Node, what: str) -> None:
    """Publishes a message in a transaction, so that it becomes a row of the outbox."""
    result = node.run("call", "post/till", "run", f'"begin; publish sales.a {booking(what)}; commit"')
    require(result.startswith("ok("), result)


POST = f"""app = "post"
[component.till]
wasm = "clerk.wasm"
uses = ["orders", "sales"]
{on("a")}
[component.office]
wasm = "clerk.wasm"
uses = ["books"]
{on("b")}
[provider.orders]
contract = "wattle:sql"
replicas = 3
[provider.books]
contract = "wattle:sql"
{on("b")}
[provider.sales]
contract = "wattle:messaging"
subjects = ["sales.>"]
outbox = "orders"
keep = "until-handled"
[[subscribe]]
component = "office"
subjects = ["sales.>"]
inbox = "books"
"""


def single(alone: str, wide: str) -> str:
    """The manifest of the app whose groups dissolve, with these settings for its stores."""
    alone += on("a")
    text = teller("single", on("a"), keys=alone, bank=alone, files=alone)
    return text + f'[provider.wide]\ncontract = "wasi:keyvalue"\n{wide}'


def make_replicas(mesh: Mesh, out: Path) -> None:
    """Writes replicas.tar.gz, stores.tar.gz and api.txt."""
    a, b, c = (Node(mesh, name) for name in "abc")
    for node in (a, b, c):
        node.sees(2)

    three = "replicas = 3\n"
    pair = f'replicas = 2\ntiebreaker = {{ name = "c" }}\n{on("a", "b")}'
    each_side = f'replicas = 2\nduring_partition = "each-side"\n{on("a", "b")}'
    a.apply(teller("shop", on("a", "b"), keys=three, bank=pair, files=three))
    a.apply(teller("sides", on("a", "b"), keys=each_side, files=each_side))
    a.apply(POST)
    # The first declaration makes `a` the home, to which a dissolving group returns.
    a.apply(single("", on("a")))
    a.apply(single("replicas = 1\n", three))

    fill(a, "shop", 11)
    a.run("kv", "put", "shop/keys", "lease", "held", "--bucket", "other", "--ttl", "36500d")
    a.tell("sides", "/prepare", "/add/count/100", "/upload/shared/1", "/set/gone/1")
    a.run("kv", "put", "single/wide", "note", "kept by three")
    a.run("sql", "post/books", "CREATE TABLE booked (what text)")
    sell(a, "handled")
    a.prints("1", "sql", "post/books", "--csv", "SELECT count(*) FROM booked")
    a.prints("0", "sql", "post/orders", "--csv", "SELECT count(*) FROM wattle_outbox")
    b.prints("1", "kv", "get", "sides/keys", "gone")
    a.has_settled_stores()

    backups = [f"{store}.backup" for store in CONTRACTS]
    for store, backup in zip(CONTRACTS, backups, strict=True):
        a.run("store", "backup", f"shop/{store}", backup)
    mesh.archive(out / "stores.tar.gz", *backups)

    # From here on, `a` and `b` never run at the same time.
    a.stop()
    b.tell("sides", "/add/count/20", "/set/price/2", "/upload/from-b/2")
    b.run("kv", "rm", "sides/keys", "gone")
    b.stop()

    a.start()
    eventually(lambda: a.tell("shop", "/get/count", "/download/photo", "/books"))
    eventually(lambda: a.tell("sides", "/get/count", "/download/shared"))
    a.tell("sides", "/add/count/3", "/set/price/3", "/upload/from-a/3")
    a.tell("shop", "/add/count/1", "/upload/late/12", "/transfer/2/0/1/1")
    a.prints("0", "sql", "post/orders", "--csv", "SELECT count(*) FROM wattle_outbox")
    sell(a, "first")
    sell(a, "second")
    a.run("publish", "sales.b", booking("queued"), "--durable")
    a.prints("2", "sql", "post/orders", "--csv", "SELECT count(*) FROM wattle_outbox")
    a.prints("kept by three", "kv", "get", "single/wide", "note")
    fill(a, "single", 21)

    crash_while_dissolving(a)
    c.stop(signal.SIGKILL)
    mesh.archive(out / "replicas.tar.gz", "a", "b", "c")

    # A test gets the same responses once its copy of these nodes has settled.
    for node in (a, b, c):
        node.start()
    a.prints("4", "sql", "post/books", "--csv", "SELECT count(*) FROM booked")
    eventually(lambda: require(all("single/" not in one["store"] for one in a.api("/v1/stores")), "still dissolving"))
    a.has_settled_stores()
    a.tell("shop", "/get/count")
    eventually(lambda: is_quiet(a))
    (out / "api.txt").write_text(api_fields(a))
    for node in (a, b, c):
        node.stop()


def is_quiet(node: Node) -> None:
    """Fails while the API reports something that will pass, and whose fields a test therefore can't expect."""
    require(not node.api("/v1/nodes")["differs"], "the records differ")
    require(not any(holder["backlog"] for holder in node.api("/v1/outbox/holders")), "messages wait")
    for app in node.api("/v1/apps")["apps"]:
        require(not any(site["notes"] for site in app["health"]["sites"]), app["health"])


def crash_while_dissolving(node: Node) -> None:
    """Removes `replicas` from the stores of `single`, and kills their home before it has finished.

    A group is `Dissolving` only between two writes to the node's database. strace delays each sync, so that there is
    time to see the first write in the file, and to kill the node before the second.
    """
    mesh = node.mesh
    delay = ["-f", "-o", os.devnull, "-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_exit=1s"]
    tracer = subprocess.Popen(["strace", *delay, "-p", str(node.process.pid)], stderr=subprocess.PIPE)
    mesh.cleanup.callback(tracer.kill)
    require(tracer.stderr and b"attached" in tracer.stderr.readline(), "strace can't attach to the node")

    (mesh.folder / "app.toml").write_text(single("", on("a")))
    command = [str(mesh.program), "apply", "app.toml", "--data", node.name]
    quiet = subprocess.DEVNULL
    apply = subprocess.Popen(command, cwd=mesh.folder, env=mesh.environment, stdout=quiet, stderr=quiet)
    mesh.cleanup.callback(apply.kill)

    def is_written() -> None:
        for store in CONTRACTS:
            require(DISSOLVING in standings(node.data, store), f"single/{store} is not dissolving")

    eventually(is_written)
    time.sleep(0.3)
    node.stop(signal.SIGKILL)
    apply.kill()
    tracer.wait(TIMEOUT_SECONDS)

    # The file also has pages that are outdated or not committed. A backup has only the rows that are in force.
    shutil.copytree(node.data, mesh.folder / "copy", ignore=shutil.ignore_patterns("*.sock"))
    mesh.run("backup", "copy.backup", "--data", "copy")
    found = {store: standings(mesh.folder / "copy.backup", store) for store in [*CONTRACTS, "wide"]}
    expected = {"keys": {DISSOLVING}, "bank": {DISSOLVING}, "files": {DISSOLVING}, "wide": {MEMBER}}
    require(found == expected, f"the node was killed at the wrong moment, so run this again: {found}")


def standings(folder: Path, store: str) -> set[int]:
    """The standings in all encoded `Head`s (node/storage/src/state/replica_logs.rs) of a store of `single`."""
    head = re.compile(rb"single/%b\x00.(?:wasi:keyvalue|wattle:sql|wasi:blobstore)(.)" % store.encode(), re.DOTALL)
    return {found[0] for file in folder.rglob("state.redb") for found in head.findall(file.read_bytes())}


NOTES = f"""app = "notes"
[provider.group]
contract = "wasi:keyvalue"
replicas = 1
{on("office")}
[provider.site]
contract = "wasi:keyvalue"
per = "cell"
{on("office")}
"""

CARGO = f"""app = "cargo"
[component.clerk]
wasm = "clerk.wasm"
uses = ["books"]
{on("ship")}
[component.keeper]
wasm = "keeper.wasm"
{on("ship")}
[provider.books]
contract = "wattle:sql"
migrations = "migrations"
{on("ship")}
[provider.prices]
contract = "wasi:keyvalue"
replicas = "all"
during_partition = "each-side"
[provider.news]
contract = "wattle:messaging"
subjects = ["news"]
keep = "until-handled"
[[subscribe]]
component = "clerk"
subjects = ["news"]
inbox = "books"
"""


def make_air_gap(mesh: Mesh, out: Path) -> None:
    """Writes bundle.tar.gz, backup.tar.gz and records.txt."""
    office = Node(mesh, "office", "hq")
    ship = Node(mesh, "ship", "ship")
    (mesh.folder / "stick").mkdir()

    # After one round trip, the office knows the key for which it encrypts.
    office.run("bundle", "offline", "ship")
    office.run("bundle", "pack", "stick")
    ship.run("bundle", "sync", "stick")
    office.run("bundle", "sync", "stick")
    ship.stop()

    here = on("office")
    office.apply(teller("shop", here, keys=here, bank=here, files=here))
    office.apply(NOTES)
    fill(office, "shop", 31)
    office.run("kv", "put", "notes/group", "note", "kept by one")
    eventually(lambda: office.run("kv", "put", "notes/site", "note", "kept by a site"))

    (mesh.folder / "migrations").mkdir()
    (mesh.folder / "migrations/001_books.sql").write_text("CREATE TABLE booked (what text);\n")
    mesh.run("sign", "migrations", "--key", "publisher.key")
    (mesh.folder / "token").write_text("twelve bytes")
    office.apply(CARGO)
    office.run("secret", "put", "cargo/keeper", "token", "--file", "token")
    eventually(lambda: office.run("kv", "put", "cargo/prices", "tea", "210"))
    for what in ["first", "second"]:
        office.run("publish", "news", booking(what), "--durable")

    office.run("bundle", "pack", "stick")
    mesh.archive(out / "bundle.tar.gz", "ship", "stick")

    # An update leaves the earlier version as a record of its own.
    office.apply(teller("shop", here + 'config = { version = "2" }\n', keys=here, bank=here, files=here))
    office.run("backup", "office.backup")
    mesh.archive(out / "backup.tar.gz", "office.backup")
    (out / "records.txt").write_text(open_records(mesh.folder / "office.backup"))
    office.stop()


def open_records(backup: Path) -> str:
    """The kind and the encoding of each extensible record (contracts/src/record/open.rs) in a node's backup."""
    database = (backup / "state.redb").read_bytes()
    text = "# Extensible records: the kind of each, and its signed encoding. Written by make.py.\n"
    for kind in RECORD_KINDS:
        name = bytes([len(kind)]) + kind.encode()
        key = rb"\x00.(?:shop|notes|cargo)\xfd" if kind == "app" else rb"\x0f" + re.escape(name)
        # The key, the version and the ancestry; the body, up to the length of its payload.
        start = re.compile(rb"%b.{40,250}?\x10%b\x00(\xfb..|.)" % (key, re.escape(name)), re.DOTALL)
        records = set()
        for found in start.finditer(database):
            length = int.from_bytes(found[1][-2:], "little")
            records.add(database[found.start() : found.end() + length + SIGNATURE_BYTES])

        require(records, f"the backup has no record of the kind {kind}")
        text += "".join(f"{kind} {record.hex()}\n" for record in sorted(records))
    return text


def api_fields(node: Node) -> str:
    """Each route, and the paths of the fields in its response."""

    def fields(value: Any, path: str) -> Iterator[str]:
        if isinstance(value, dict) and value:
            for name, inner in value.items():
                # A node's id, or a metric with labels, is data and not the name of a field.
                is_data = name.startswith("12D3Koo") or "{" in name
                yield from [path] if is_data else fields(inner, f"{path}/{name}")
        elif isinstance(value, list) and value:
            for inner in value:
                yield from fields(inner, f"{path}/*")
        elif path:
            yield path

    text = "# Routes of the API, and the fields of their JSON (`*` is any element of a list). Written by make.py.\n"
    for route in ROUTES:
        text += f"\n{route}\n" + "".join(f"  {path}\n" for path in sorted(set(fields(node.api(route), ""))))
    return text


def command_lines(mesh: Mesh, *command: str) -> Iterator[str]:
    """A line for `command` and for each command below it: its words, and then its flags."""
    usage = mesh.run(*command, "--help")
    if command:
        options = re.findall(r"^ {2,6}(?:(-\w), )?(--[\w-]+)", usage, re.MULTILINE)
        flags = [flag for pair in options for flag in pair if flag not in ("", "-h", "--help", "-V", "--version")]
        yield " ".join([*command, *flags]) + "\n"
        usage = usage.partition("\nCommands:\n")[2].partition("\n\n")[0]

    for name in re.findall(r"^  ([a-z-]+)  ", usage, re.MULTILINE):
        if name != "help":
            yield from command_lines(mesh, *command, name)


def main() -> None:
    parser = argparse.ArgumentParser(description="Lets a released `wattle` write the fixtures of its version.")
    parser.add_argument("wattle", type=Path, help="the released binary")
    parser.add_argument("guests", type=Path, help="the folder of the guests that were built with it")
    parser.add_argument("out", type=Path, help="the folder for the fixtures")
    arguments = parser.parse_args()
    arguments.out.mkdir(exist_ok=True)

    with ExitStack() as cleanup:
        folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        for make in (make_replicas, make_air_gap):
            mesh = Mesh(arguments.wattle.resolve(), arguments.guests, folder / make.__name__, cleanup)
            make(mesh, arguments.out)

        heading = "# Each command, and its flags. Written by make.py.\n"
        (arguments.out / "commands.txt").write_text(heading + "".join(command_lines(mesh)))


if __name__ == "__main__":
    main()
