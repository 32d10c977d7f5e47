"""Checks the files in examples/integrations with their own tools. `cargo xtask integrations` starts it in new namespaces."""

import importlib
import os
import sys
import tempfile
import traceback
from pathlib import Path

from lab import Lab, Skipped, isolate

CHECKS = ["helm", "compose", "ansible", "terraform", "workflows", "grafana", "fluentd"]


def main(packages: str, debian: str, *names: str) -> int:
    if not set(names) <= set(CHECKS):
        sys.exit(f"unknown check; choose from: {', '.join(CHECKS)}")
    if os.getpid() != 1:
        sys.exit("this changes the network, so it needs its own namespaces: run `cargo xtask integrations`")
    isolate(Path(packages))
    outcomes = []
    for name in names or CHECKS:
        print(f"\n==> {name}")
        with tempfile.TemporaryDirectory(prefix="wattle-") as folder, Lab(Path(folder), Path(packages), Path(debian)) as lab:
            try:
                importlib.import_module(f"check_{name}").check(lab)
                outcomes.append("passed")
            except Skipped as reason:
                print(f"skipped: {reason}")
                outcomes.append("skipped")
            except Exception:
                for log in lab.folder.glob("*.log"):
                    print(f"--- {log.name}\n{log.read_text(errors='replace')[-1000:]}")
                traceback.print_exc()
                outcomes.append("failed")
    print(", ".join(f"{outcomes.count(outcome)} {outcome}" for outcome in ["passed", "failed", "skipped"]))
    return int("failed" in outcomes)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
