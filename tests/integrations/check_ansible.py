"""Runs the playbook over SSH against two Debian machines with systemd."""

import re

from lab import FILES, HOST, Lab, alive, eventually

MACHINES = ["till-1.example", "till-2.example"]


def check(lab: Lab) -> None:
    lab.copy(FILES / "ansible", "play")
    lab.run("ansible --version | sed -n 1p; cd play; ansible-lint --offline --profile production site.yml")
    lab.ask(f"cp '{lab.packages}/wattle.deb' play; ssh-keygen -q -t ed25519 -N '' -f identity")
    config = f"IdentityFile {lab.folder}/identity\nUserKnownHostsFile {lab.folder}/hosts\nStrictHostKeyChecking accept-new\n"
    for number, name in enumerate(MACHINES, 1):
        config += f"Host {name}\nHostName {boot(lab, name.split('.')[0], number)}\n"
    lab.env |= {"ANSIBLE_SSH_COMMON_ARGS": f"-F {lab.write('ssh', config)}", "ANSIBLE_PIPELINING": "1"}

    def on_all(command: str) -> list[str]:
        return [lab.ask(f"ssh -F ssh {name} {command}") for name in MACHINES]

    def play(flags: str = "", status: int = 0, **env: str) -> str:
        return lab.run(f"ansible-playbook -i play/inventory.yml play/site.yml {flags}", status, **env)

    eventually("both machines accept SSH", lambda: on_all("true"))
    lab.node()
    invite = lab.ask(f"wattle invite --uses 2 --join {HOST}:4747")
    assert "Set wattle_invite" in play(status=2)
    assert invite not in play("-v", WATTLE_INVITE=invite)
    eventually("both have joined", lambda: len(alive(lab.ask("wattle nodes --json"))) == 3)

    process_id = "systemctl show --property MainPID wattle"
    before = on_all(process_id)
    assert changes(play(WATTLE_INVITE=invite)) == [0, 0]
    assert "failed to validate" in play("""-e '{"wattle_settings": {"http": "nowhere"}}'""", status=2)
    assert on_all(process_id) == before

    assert changes(play("""-e '{"wattle_settings": {"label": {"cell": "north", "role": "kiosk"}}}'""")) == [2, 2]
    assert all("kiosk" in nodes for nodes in on_all("wattle nodes --json"))


def changes(output: str) -> list[int]:
    return [int(count) for count in re.findall(r"changed=(\d+)", output)]


def boot(lab: Lab, name: str, number: int) -> str:
    """Boots a copy of Debian in a control group of its own, and returns its address."""
    address = lab.machine(name, number)
    control = f"/run/control-{name}"
    group = f"{control}/{lab.folder.name}-{name}"
    lab.ask(f"""
        cp -a '{lab.debian}' {name}
        echo {name} >{name}/etc/hostname
        rm -f {name}/etc/systemd/system/timers.target.wants/*
        ln -s /dev/null {name}/etc/systemd/system/getty.target
        install -D -m 600 identity.pub {name}/root/.ssh/authorized_keys
        mkdir {control}
        mount -t cgroup2 wattle {control}
        mkdir {group}
    """)
    # On a machine with version 1 of control groups, systemd-nspawn creates the second folder.
    for path in [group, f"/sys/fs/cgroup/systemd/{lab.folder.name}-{name}"]:
        lab.callback(lab.ask, f"[ ! -d {path} ] || find {path} -depth -type d -exec rmdir {{}} +")
    lab.start(
        name,
        f"sh -ec 'echo $$ >{group}/cgroup.procs; SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 exec systemd-nspawn --register=no"
        f" --keep-unit --link-journal=no --console=pipe --network-namespace-path=/run/netns/{name} --directory={name} --boot'",
    )
    return address
