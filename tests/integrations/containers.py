"""Runs the packaged image without a container engine: its files, user and entry point, in namespaces."""

import json
import shlex
import tarfile
from typing import Any

from lab import Lab, alive, eventually, get, stop


class Container:
    def __init__(self, lab: Lab, name: str, number: int, image: str) -> None:
        self.lab, self.name, self.address = lab, name, lab.machine(name, number)
        path = next(lab.packages.glob("*.oci.tar"))
        with tarfile.open(path) as archive:
            manifest = read_json(archive, "manifest.json")[0]
            self.config = read_json(archive, manifest["Config"])["config"]
        assert image in manifest["RepoTags"], f"the package has no image {image}"
        lab.ask(f"""
            mkdir -p {name}/proc {name}/dev
            touch {name}/dev/null {name}/dev/urandom
            tar -xOf '{path}' {manifest["Layers"][0]} | tar -xz -C {name}
        """)
        # The folders that stay writable in a read-only root.
        self.volumes: list[str] = []

    def write(self, path: str, text: str) -> None:
        self.lab.write(self.name + path, text)

    def command(self, words: list[str]) -> str:
        root = self.name
        script = [f"hostname {root}", f"mount --bind {root} {root}", f"mount -t proc proc {root}/proc"]
        script += [f"mount --bind {device} {root}{device}" for device in ["/dev/null", "/dev/urandom"]]
        script += [f"mount --bind {root}{path} {root}{path}" for path in self.volumes]
        script += [f"mount -o remount,bind,ro {root}"] if self.volumes else []
        script += [f'exec env -i {shlex.join(self.config["Env"])} $(command -v chroot) --userspec {self.config["User"]} {root} "$@"']
        return shlex.join(["ip", "netns", "exec", root, "unshare", "--uts", "sh", "-ec", "; ".join(script), "sh", *words])

    def start(self, arguments: list[str]) -> None:
        self.process = self.lab.start(self.name, self.command(self.config["Entrypoint"] + arguments))

    def exec(self, words: list[str], status: int = 0) -> str:
        return self.lab.ask(self.command(words), status)

    def nodes(self) -> str:
        return self.exec(["wattle", "nodes", "--json"])


def read_json(archive: tarfile.TarFile, name: str) -> Any:
    file = archive.extractfile(name)
    assert file is not None, name
    return json.load(file)


def check_mesh(lab: Lab, containers: list[Container], arguments: list[str], probe: list[str]) -> None:
    """Checks four containers that share an invitation with three uses."""
    *members, surplus = containers
    first = members[0]
    for container in members:
        container.start(arguments)
    eventually("three containers form a mesh", lambda: all(len(alive(one.nodes())) == 3 for one in members))
    ids = alive(first.nodes())

    # The commands of "Manage a new mesh" in docs/reference/integrations.md, through the published port.
    lab.counter()
    script = """
        wattle token --operator-key mesh.key --mesh "$MESH" --for 10m --out first-token
        wattle operator add "$(wattle operator new --out me.key | grep -om1 'operator:[[:alnum:]]*')" \\
            --name me --admin --key mesh.key --token first-token
        export WATTLE_OPERATOR_KEY=$PWD/me.key WATTLE_TOKEN=$PWD/token
        wattle token --mesh "$MESH" --out token
        wattle key new --out publisher.key
        wattle publisher add "$(wattle key show publisher.key)" --name me
        wattle deploy counter --no-build --key publisher.key
    """
    lab.write("manage.sh", script)
    url = f"https://localhost:4748#{first.exec(['wattle', 'id'])}"
    lab.run(f"ip netns exec {first.name} sh -e manage.sh", WATTLE_NODE=url, MESH=json.loads(first.nodes())["mesh"])
    check_count(members, 0)
    get(f"http://{first.address}:8080/")

    for container in members:
        stop(container.process)
        assert container.process.returncode == 0
        container.start(arguments)
        eventually(f"{container.name} returns as the same node", lambda: alive(container.nodes()) == ids)
    check_count(members, 1)

    surplus.start(arguments)
    eventually("a fourth container is refused", lambda: "refused_by" in surplus.nodes())
    eventually("its probe fails", lambda: surplus.exec(probe, status=1) == "")
    eventually("the probes of the members succeed", lambda: all(one.exec(probe) == "" for one in members))

    stop(surplus.process)
    invite = lab.ask("wattle invite --uses 4")
    for container in containers:
        stop(container.process)
        container.write(arguments[arguments.index("--invite") + 1], invite)
        container.start(arguments)
        eventually(f"{container.name} starts with a new invitation", lambda: alive(container.nodes()) >= ids)
    eventually("the fourth has joined", lambda: len(alive(first.nodes())) == 4)
    check_count(containers, 1)


def check_count(members: list[Container], count: int) -> None:
    urls = [f"http://{one.address}:8080/peek" for one in members]
    eventually(f"each serves the count {count}", lambda: all(int(get(url)) == count for url in urls))
