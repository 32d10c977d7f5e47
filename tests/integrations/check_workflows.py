"""Lints both workflows, and runs their shell steps."""

import os
import re
from pathlib import Path
from typing import Any

from lab import FILES, ROOT, Lab, eventually, get

DEPLOY = FILES / "github-actions/deploy.yml"
RELEASE = ROOT / ".github/workflows/release.yml"


def check(lab: Lab) -> None:
    lab.ask(f"cp '{DEPLOY}' '{RELEASE}' .")
    lab.run("actionlint -version | sed -n 1p; actionlint deploy.yml release.yml")
    check_release(lab)
    check_deploy(lab)


def check_release(lab: Lab) -> None:
    """Uses the packages that `cargo xtask integrations` has built."""
    job = Job(lab, RELEASE, {})
    lab.ask(f"cd release; cp '{ROOT}/Cargo.toml' .; mkdir target; ln -s '{lab.packages}' target/packages")
    job.run("Compare the tag with the version", 1, GITHUB_REF_NAME="v0.0.0")
    tag = lab.ask("wattle --version").replace("wattle ", "v")
    for step in ["Compare the tag with the version", "Collect and try them", "Write the checksums"]:
        job.run(step, GITHUB_REF_NAME=tag)
    assert lab.run("cd release/dist; sha256sum --check SHA256SUMS").count("OK") == 3


def check_deploy(lab: Lab) -> None:
    url, mesh = lab.remote()
    lab.ask("""
        wattle operator add "$(wattle operator new --out ci-operator.key | grep -om1 'operator:[[:alnum:]]*')" --name ci --app counter
        wattle key new --out ci-publisher.key
        wattle publisher add "$(wattle key show ci-publisher.key)" --name ci --app counter
    """)
    archive = next(lab.packages.glob("*.tar.gz"))
    lab.start("downloads", f"python3 -m http.server --bind 127.0.0.1 --directory '{lab.packages}' 8000")
    eventually("the archive is served", lambda: get("http://127.0.0.1:8000"))
    context = {
        "vars.WATTLE_ARCHIVE_URL": f"http://127.0.0.1:8000/{archive.name}",
        "vars.WATTLE_ARCHIVE_SHA256": lab.ask(f"sha256sum '{archive}'").split()[0],
        "vars.WATTLE_MESH": mesh,
        "vars.WATTLE_NODE": url,
        "secrets.WATTLE_OPERATOR_KEY": lab.ask("cat ci-operator.key"),
        "secrets.WATTLE_PUBLISHER_KEY": lab.ask("cat ci-publisher.key"),
    }
    job = Job(lab, DEPLOY, context)
    lab.copy(ROOT / "examples/counter", "deploy")
    job.run("Install Wattle", 1, SHA256="0" * 64)
    for step in job.steps:
        job.run(step)
    assert int(get("http://127.0.0.1:8080/")) == 1
    assert "declared like this already" in job.run("Sign and deploy")
    assert not list(job.temporary.glob("keys.*"))


class Job:
    """Runs steps as a runner does, without the keys and the `wattle` of the check."""

    def __init__(self, lab: Lab, workflow: Path, context: dict[str, str]) -> None:
        self.lab, self.name, self.context = lab, workflow.stem, context
        jobs = lab.yaml(workflow.read_text())[0]["jobs"].values()
        self.steps: dict[str, Any] = {step["name"]: step for job in jobs for step in job["steps"] if "run" in step}
        self.paths = lab.write(f"{self.name}-temporary/paths", "")
        self.temporary = self.paths.parent
        (lab.folder / self.name).mkdir()

    def run(self, name: str, status: int = 0, **other: str) -> str:
        env = {
            "PATH": ":".join([*self.paths.read_text().splitlines(), os.environ["PATH"]]),
            "GITHUB_PATH": str(self.paths),
            "RUNNER_TEMP": str(self.temporary),
            "HOME": str(self.temporary),
            "WATTLE_DATA": "",
            "CARGO_NET_OFFLINE": "true",
            "CARGO_HOME": os.environ.get("CARGO_HOME", str(Path.home() / ".cargo")),
            "RUSTUP_HOME": os.environ.get("RUSTUP_HOME", str(Path.home() / ".rustup")),
        }
        for variable, value in self.steps[name].get("env", {}).items():
            env[variable] = re.sub(r"\$\{\{ (\S+) }}", lambda found: self.context[found[1]], value)
        self.lab.write(name, self.steps[name]["run"])
        return self.lab.run(f"cd {self.name}; bash -e '../{name}'", status, **env | other)
