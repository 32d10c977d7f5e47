"""Renders the Compose file, and runs the services that it declares."""

import json

from containers import Container, check_mesh
from lab import FILES, Lab


def check(lab: Lab) -> None:
    lab.copy(FILES / "compose")
    lab.env["WATTLE_INVITE"] = lab.ask("wattle mesh init >&2; wattle invite --uses 3")
    lab.run("docker-compose version; docker-compose config --services")
    project = json.loads(lab.ask("docker-compose config --format json").replace("$$", "$"))
    first = project["services"]["one"]
    services = project["services"] | {"four": first}
    containers = [Container(lab, name, number, services[name]["image"]) for number, name in enumerate(services, 1)]
    for container, service in zip(containers, services.values()):
        assert service["command"] == first["command"]
        container.write("/etc/hosts", "".join(f"{one.address} {one.name}\n" for one in containers))
        for config in service["configs"]:
            container.write(config["target"], project["configs"][config["source"]]["content"])
        for secret in service["secrets"]:
            container.write(secret["target"], lab.env[project["secrets"][secret["source"]]["environment"]])
    check_mesh(lab, containers, first["command"], ["/bin/sh", "-c", first["healthcheck"]["test"][1]])
