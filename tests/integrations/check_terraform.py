"""Creates, updates and destroys an app through the remote API of a node."""

from lab import FILES, Lab, get

COUNTER = "http://127.0.0.1:8080/"


def check(lab: Lab) -> None:
    lab.copy(FILES / "terraform")
    url, _ = lab.remote()
    manifest = lab.counter()
    env = {
        "WATTLE_NODE": url,
        "WATTLE_TOKEN": lab.ask("wattle token"),
        "WATTLE_DATA": "none",
        "TF_VAR_projects": '["counter"]',
        "TF_CLI_ARGS": "-no-color",
    }

    def terraform(command: str, status: int = 0, **other: str) -> str:
        return lab.run(f"terraform {command}", status, **env | other)

    lab.run("terraform version")
    for command in ["fmt -check", "init >/dev/null", "validate"]:
        terraform(command)
    # A failed first deployment leaves nothing that blocks `destroy`.
    terraform("apply -auto-approve", 1, TF_VAR_publisher_key="missing.key")
    terraform("destroy -auto-approve")

    assert "2 added" in terraform("apply -auto-approve")
    assert int(get(COUNTER)) == 1
    assert "0 added, 0 changed, 0 destroyed" in terraform("apply -auto-approve")
    assert env["WATTLE_TOKEN"] not in (lab.folder / "terraform.tfstate").read_text()

    manifest.write_text(manifest.read_text().replace('"visits"', '"others"'))
    assert "wattle app rm" not in terraform("apply -auto-approve")
    assert int(get(COUNTER)) == 1
    terraform("plan -detailed-exitcode")

    terraform("destroy -auto-approve", 1, WATTLE_TOKEN="missing")
    terraform("destroy -auto-approve")
    assert "no app is declared" in lab.run("wattle apps")
