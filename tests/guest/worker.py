"""A worker boots without its control plane, and runs short Pods while its kubelet and containerd are killed."""

import json
import random
import shlex

from harness import churn_workload
from harness.commands import Failure
from harness.guest import wait
from harness.lan import REGISTRY, get
from install import init, install_package

CHURN_ROUNDS, PODS_PER_ROUND, JOURNALS = 4, 5, "/var/tmp/churn"
CHECKPOINTS = [f"/var/{place}/checkpoint.json" for place in ("lib/kubelet", "cache/kube-proxy", "cache/kube-dns")]


def in_container(guest, name, script):
    """Like kubectl exec, without an API server."""
    selector = shlex.quote(f'labels."io.kubernetes.container.name"=={name}')
    return guest.run(
        f"id=$(ctr -n k8s.io tasks list -q | grep -Fx -f <(ctr -n k8s.io containers list -q {selector})); "
        f"ctr -n k8s.io tasks exec --exec-id test-$RANDOM $id sh -ec {shlex.quote(script)}"
    )


def application_on_a_worker(cluster):
    worker = cluster.second
    worker.boot()
    install_package(worker)
    cluster.trust_registry(worker)
    worker.run(cluster.first.run("kubeadm token create --print-join-command") + " --node-kubelet-arg=offline-boot")
    cluster.kubectl(f"taint node {cluster.first.name} reserved:NoSchedule")
    cluster.deploy()
    policy = {
        "podSelector": {"matchLabels": {"app": "redis"}},
        "ingress": [{"from": [{"podSelector": {"matchLabels": {"app": "web"}}}]}],
    }
    cluster.apply("networking.k8s.io/v1", "NetworkPolicy", "redis", spec=policy)
    cluster.wait_for_rollout()
    cluster.check_rows()
    wait("a client outside gets the page", lambda: get(f"http://{worker.address}/") == "served by nginx")


def offline_boot(cluster):
    worker = cluster.second
    addresses = {pod["status"]["podIP"] for pod in cluster.get("pods")["items"]}

    def has_ready_endpoints(path):
        lists = json.loads(worker.run(f"cat {path}"))["lists"]
        slices = [one for name, objects in lists.items() if "/endpointslices?" in name for one in objects.values()]
        endpoints = [endpoint for one in slices for endpoint in one.get("endpoints") or []]
        return addresses <= {one["addresses"][0] for one in endpoints if one.get("conditions", {}).get("ready")}

    wait("the checkpoints have the endpoints", lambda: all(map(has_ready_endpoints, CHECKPOINTS[1:])))
    for address in addresses:
        wait("the checkpoint has the Pod's IP", lambda ip=address: worker.run(f"grep -cF '\"{ip}\"' {CHECKPOINTS[0]}"))
    cluster.first.cut_power()
    worker.cut_power()
    worker.boot()

    wait("a client outside gets the page", lambda: get(f"http://{worker.address}/") == "served by nginx")
    query = "PGCONNECT_TIMEOUT=20 psql -h postgres -U postgres -qAtc 'select id from rows order by id'"
    wait("PostgreSQL has its rows", lambda: in_container(worker, "nginx", query).split() == cluster.rows)
    ping = "redis-cli -t 10 -h redis ping || echo blocked"
    wait("Redis answers the allowed client", lambda: in_container(worker, "nginx", ping) == "PONG")
    assert in_container(worker, "postgres", ping) == "blocked"


def control_plane_returns(cluster):
    def tasks():
        return sorted(cluster.second.run("ctr -n k8s.io tasks list -q").split())

    def are_reported():
        return all(name.split("//")[1] in before and state == ["running"] for name, state in cluster.containers())

    before = tasks()
    cluster.first.boot()
    wait("the API shows the containers that started offline", are_reported)
    cluster.check_rows()
    assert tasks() == before, "containers were restarted"


def churn(cluster):
    worker, dice, journals = cluster.second, random.Random(1), {}

    def inventory():
        return churn_workload.inventory(worker.run, churn_workload.Layout())

    def phases():
        return {pod["status"]["phase"] for pod in cluster.get(f"pods -l {churn_workload.LABEL}")["items"]}

    cluster.apply("v1", "ConfigMap", churn_workload.LABEL, data=churn_workload.CONFIG_MAP["data"])
    cluster.apply("v1", "Secret", churn_workload.LABEL, stringData=churn_workload.SECRET["stringData"])
    before = inventory()
    for turn in range(CHURN_ROUNDS):
        pods = []
        for number in range(turn * PODS_PER_ROUND, (turn + 1) * PODS_PER_ROUND):
            pod, lines = churn_workload.generate(dice, number, worker.name, f"{REGISTRY}/redis:1", JOURNALS)
            pod["spec"] |= {"imagePullSecrets": [{"name": "registry"}], "securityContext": {"runAsUser": 0}}
            pods.append(pod)
            journals[pod["metadata"]["name"]] = lines
        cluster.kubectl("create -f -", json.dumps({"apiVersion": "v1", "kind": "List", "items": pods}).encode())
        unit = ("kubelet", "containerd")[turn % 2]
        worker.run(f"sleep {dice.uniform(1, 8):.1f}; systemctl kill --kill-whom=main --signal=KILL {unit}")
        cluster.kubectl(f"delete pod {pods[0]['metadata']['name']} --force --grace-period=0")
        wait("the Pods end", lambda: phases() <= {"Succeeded", "Failed"})
        if turn == 0:
            assert {"container", "file"} <= {kind for kind, _ in inventory() - before}
        cluster.kubectl(f"delete pods -l {churn_workload.LABEL}")

    def is_clean():
        if leaks := inventory() - before:
            raise Failure(f"left behind: {sorted(leaks)}")
        return True

    wait("the node is clean", is_clean)
    assert worker.run("pgrep --count --exact --full 'sleep infinity'") == "1", "a killed kubelet left its inhibitor"
    assert any(kind == "cgroup" and name.endswith(".slice") for kind, name in before), "not the systemd driver"
    runs = worker.run(f"cd {JOURNALS}; grep -H . *").split()
    assert len(runs) == len(set(runs)), f"a container ran twice: {runs}"
    kept = [name for index, name in enumerate(journals) if index % PODS_PER_ROUND]
    ran = sum(f"{name}:main" in runs for name in kept)
    print(f"{ran} of {len(kept)} Pods ran their main container")
    # The guest's containerd can lose the exit code of an init container, which fails its Pod.
    assert ran > len(kept) / 2
    cluster.check_rows()


STEPS = [init, application_on_a_worker, offline_boot, control_plane_returns, churn]
