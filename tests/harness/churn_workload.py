"""The Pods of the churn test and its leak check. They need only an API server and a root shell on the node."""

from collections.abc import Callable
from dataclasses import dataclass
from random import Random

from .api import Object

LABEL = "churn"
# The Pods mount the ConfigMap and the Secret of this name.
SOURCE: Object = {"metadata": {"name": LABEL}}
CONFIG_MAP, SECRET = SOURCE | {"data": {"key": "value"}}, SOURCE | {"stringData": {"key": "value"}}
FIELD = {"path": "key", "fieldRef": {"fieldPath": "metadata.name"}}
TOKEN = {"serviceAccountToken": {"path": "token"}}
VOLUMES: dict[str, Object] = {
    "disk": {"emptyDir": {}},
    "memory": {"emptyDir": {"medium": "Memory"}},
    "config": {"configMap": {"name": LABEL}},
    "secret": {"secret": {"secretName": LABEL}},
    "downward": {"downwardAPI": {"items": [FIELD]}},
    "projected": {"projected": {"sources": [{"configMap": {"name": LABEL}}, TOKEN]}},
}


def generate(random: Random, number: int, node: str, image: str, journals: str) -> tuple[Object, list[str]]:
    """A Pod that ends within seconds, and the lines that it appends to the node's file JOURNALS/NAME."""
    name, lines = f"{LABEL}-{number}", []
    kinds = random.sample(sorted(VOLUMES), random.randint(0, 3))
    volumes = [{"name": kind, **VOLUMES[kind]} for kind in kinds]
    volumes += [{"name": "journal", "hostPath": {"path": journals, "type": "DirectoryOrCreate"}}]
    mounts = [{"name": kind, "mountPath": f"/v/{kind}", "subPath": random.choice(["", "key"])} for kind in kinds]
    mounts += [{"name": "journal", "mountPath": "/j"}]

    def container(role: str, script: str, **fields: object) -> Object:
        lines.append(role)
        command = ["sh", "-ec", f"trap 'exit 0' TERM; echo {role} >> /j/{name}; echo {role}; {script}"]
        return {"name": role, "image": image, "command": command, "volumeMounts": mounts, **fields}

    def sometimes() -> bool:
        return random.random() < 0.25

    spec: Object = {"nodeName": node, "restartPolicy": "Never", "terminationGracePeriodSeconds": 10}
    spec |= {"automountServiceAccountToken": False, "hostNetwork": sometimes(), "initContainers": []}
    spec["volumes"] = volumes
    spec["shareProcessNamespace"] = sometimes()
    if sometimes():
        spec["initContainers"] += [container("init", "true")]
    if sometimes():
        spec["initContainers"] += [container("sidecar", "sleep 9999 & wait", restartPolicy="Always")]
    checks = "".join(f"test -e /v/{kind}; " for kind in kinds)
    main = container("main", f"{checks}sleep {random.randint(0, 3)} & wait")
    if sometimes():
        main |= {"tty": True, "stdin": True}
    if sometimes():
        main["ports"] = [{"containerPort": 20000 + number, "hostPort": 20000 + number}]
    if sometimes():
        main["readinessProbe"] = {"exec": {"command": ["sleep", "0.3"]}, "periodSeconds": 1}
    if sometimes():
        main["resources"] = {"requests": {"cpu": "10m"}, "limits": {"memory": "128Mi"}}
    metadata = {"name": name, "labels": {LABEL: "true"}}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec | {"containers": [main]}}, lines


@dataclass
class Layout:
    """The directories of a node. The defaults are those of an installed one."""

    root: str = "/var/lib/kubelet"
    state: str = "/run/kubelet"
    logs: str = "/var/log/pods"
    cni_cache: str = "/var/lib/cni"
    socket: str = "/run/containerd/containerd.sock"
    containerd_state: str = "/run/containerd"
    cgroups: str = "/sys/fs/cgroup"


def inventory(shell: Callable[[str], str], layout: Layout) -> set[tuple[str, str]]:
    """Everything that a Pod can leave behind. `shell` runs a script as root on the node and returns its output.

    Pods that were running before the churn are in both inventories, and so do not count as leaks.
    """
    ctr = f"ctr --address {layout.socket} --namespace k8s.io"
    directories = f"{layout.root}/pods {layout.state}/sandboxes {layout.state}/io {layout.state}/views"
    directories += f" {layout.containerd_state}/io.containerd.runtime.v2.task/k8s.io {layout.logs} /var/log/containers"
    commands = {
        # Each kubelet has a `sleep infinity`, which holds its shutdown inhibitor.
        "process": "for p in /proc/[0-9]*; do echo ${p#/proc/} $(tr '\\0' ' ' < $p/cmdline); done"
        " | grep -E '^[0-9]+ [^ ]*(containerd-shim|kubelet-logger|runc|pause|sleep)'"
        " | grep -vxE '[0-9]+ sleep infinity'",
        "mount": f"cut -d' ' -f5 /proc/self/mountinfo | grep -F -e {layout.root}/ -e {layout.state}/"
        f" -e {layout.containerd_state}/ -e /run/netns/",
        "IP address or CNI result": f"find {layout.cni_cache} -type f ! -name '*lock' ! -name 'last_reserved_ip*'",
        "veth": "ip -brief link show type veth | cut -d' ' -f1",
        "host port": "{ nft list ruleset; iptables-save; } | grep -E 'dport 2[0-9]{4}\\b'",
        "file": f"find {directories} -mindepth 1 -maxdepth 1",
        "pipe": f"find {layout.state} -type p",
        "container": f"{ctr} containers list --quiet",
        "task": f"{ctr} tasks list --quiet",
        "snapshot": f"{ctr} snapshots list | grep -w -e Active -e View",
        # The Pods' cgroups, as the cgroupfs and systemd drivers name them.
        "cgroup": f"find {layout.cgroups} -type d | grep -E 'pod[0-9a-f_-]{{36}}(.slice)?$'",
    }
    # An empty list must mean that there is nothing, not that containerd is away.
    shell(f"{ctr} version")
    outputs = {kind: shell(f"{{ {command}; }} 2> /dev/null || true") for kind, command in commands.items()}
    return {(kind, line) for kind, output in outputs.items() for line in output.splitlines()}
