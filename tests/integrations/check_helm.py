"""Installs the chart in a Kubernetes API server, and runs the pods that it declares."""

import json
import secrets

from containers import Container, check_mesh
from lab import FILES, HOST, Lab, eventually


def check(lab: Lab) -> None:
    lab.copy(FILES / "helm")
    lab.run("helm version --short; helm lint --strict wattle")
    assert "set by the chart" in lab.run("helm template wattle --set settings.http=x", status=1)
    start_api_server(lab)
    invite = lab.ask("wattle mesh init >&2; wattle invite --uses 3")
    lab.ask("kubectl create secret generic wattle-invite --from-file invite=/dev/stdin", stdin=invite)
    lab.run("helm install wattle ./wattle --set ports.api=0,ports.metrics=9464,'settings.label={cell=hq}'")
    lab.write("other/wattle.toml", settings(lab))
    assert "cell=hq" in lab.ask("wattle up --show-settings --data other")
    lab.run("helm upgrade wattle ./wattle --reset-values")
    lab.run("kubectl get daemonsets,services --selector app.kubernetes.io/name=wattle --output name")

    pod = json.loads(lab.ask("kubectl get daemonset wattle --output json"))["spec"]["template"]["spec"]
    node = pod["containers"][0]
    mounts = {mount["name"]: mount["mountPath"] for mount in node["volumeMounts"]}
    peers = lab.ask("kubectl get services --field-selector spec.clusterIP=None --output jsonpath={..metadata.name}")
    containers = [Container(lab, f"pod-{number}", number, node["image"]) for number in range(1, 5)]
    *init, folder = pod["initContainers"][0]["command"]
    for container in containers:
        container.volumes = [mounts["data"], mounts["tmp"]]
        container.write(f"{mounts['settings']}/wattle.toml", settings(lab))
        container.write(f"{mounts['invite']}/invite", invite)
        container.write("/etc/host.conf", "multi on\n")
        container.write("/etc/hosts", "".join(f"{one.address} {peers}.default.svc\n" for one in containers))
        # The kubelet creates the folder like this.
        lab.ask(f"install -d -o 0 -g 0 -m 755 {container.name}{mounts['data']}")
        lab.ask(" ".join([*init, container.name + folder]))
    check_mesh(lab, containers, node["args"], node["readinessProbe"]["exec"]["command"])
    lab.run("helm uninstall wattle")


def settings(lab: Lab) -> str:
    return str(json.loads(lab.ask("kubectl get configmap wattle --output json"))["data"]["wattle.toml"])


def start_api_server(lab: Lab) -> None:
    token = secrets.token_hex()
    lab.write("tokens.csv", f"{token},admin,1,system:masters\n")
    lab.ask("openssl genrsa -out accounts.pem")
    lab.start("etcd", "etcd")
    lab.start(
        "kube-apiserver",
        f"kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address {HOST}"
        " --cert-dir certificates --token-auth-file tokens.csv --service-account-issuer https://localhost"
        " --service-account-key-file accounts.pem --service-account-signing-key-file accounts.pem",
    )
    lab.ask(f"""
        kubectl config set-cluster lab --server https://127.0.0.1:6443 --certificate-authority certificates/apiserver.crt
        kubectl config set-credentials admin --token {token}
        kubectl config set-context lab --cluster lab --user admin
        kubectl config use-context lab
    """)
    eventually("the API server is ready", lambda: lab.ask("kubectl get --raw /readyz; kubectl get namespace default"))
