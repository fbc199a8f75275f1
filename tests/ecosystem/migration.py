"""`kubeadm migrate` from a stock control plane: dry run, interruption, resumption, Helm upgrade."""

import argparse
import json
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import Daemon, wait
from pair import CORTEN, STOCK, client, output, servers

HERE = Path(__file__).resolve().parent
CHART = HERE.parent / "compat/helm"
RELEASES = ["blog", "shop", "wiki"]
CORE = "/api/v1/namespaces/default"
WIDGETS = "/apis/example.com/v1/namespaces/default/widgets"
KINDS = "deploy,rs,sts,ds,controllerrevisions,jobs,services,pvc,widgets,secrets"


def create_widgets(cluster, numbers):
    """Each Widget owns a Secret."""
    with cluster.connect(STOCK) as connection:
        connection.timeout = 60

        def post(path, body):
            connection.request("POST", path, json.dumps(body), {"Content-Type": "application/json"})
            return json.load(connection.getresponse())["metadata"]["uid"]

        for name in map("w{}".format, numbers):
            widget = {"apiVersion": "example.com/v1", "kind": "Widget"}
            owner = widget | {"name": name, "uid": post(WIDGETS, widget | {"metadata": {"name": name}})}
            post(f"{CORE}/secrets", {"metadata": {"name": name, "ownerReferences": [owner]}, "stringData": {"k": name}})


def populate(cluster, objects):
    flags = ["--kubeconfig=admin-2.conf", "--service-account-private-key-file=sa.key", "--leader-elect=false"]
    cluster.controllers.append(Daemon(Path("kube-controller-manager"), STOCK, flags))
    wait("the stock controllers run", lambda: cluster.request(STOCK, "GET", f"{CORE}/serviceaccounts/default")[0] == 200)
    client("kubectl", STOCK, "apply", f"--filename={HERE}/source.yaml")
    for release in RELEASES:
        client("helm", STOCK, "install", release, CHART, f"--namespace={release}", "--create-namespace", "--no-hooks")
    wait("the claim is bound", lambda: "Bound" in client("kubectl", STOCK, "get", "pvc"))
    client("kubectl", STOCK, "set", "image", "deploy/web", "ds/agent", "main=web:2")
    pod = client("kubectl", STOCK, "get", "pods", "--selector=job-name=once", "--output=name").strip()
    client("kubectl", STOCK, "patch", pod, "--subresource=status", '--patch={"status":{"phase":"Succeeded"}}')
    client("kubectl", STOCK, "wait", "job/once", "--for=condition=Complete", "--timeout=2m")
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda first: create_widgets(cluster, range(first, objects // 2, 8)), range(8)))


def identities(server):
    """A new ReplicaSet or ControllerRevision, or a changed spec, would be a rollout."""
    items = json.loads(client("kubectl", server, "get", KINDS, "--all-namespaces", "--output=json"))["items"]
    fields = ["name", "generation", "creationTimestamp", "ownerReferences"]
    return {
        item["metadata"]["uid"]: [item["kind"], *map(item["metadata"].get, fields), item.get("spec"), item.get("data")]
        for item in items
        if item["metadata"]["name"] not in ("kubernetes", "token")
    }


def migrate(cluster):
    command = [cluster.programs / "kubeadm", "migrate", "--kubeconfig=admin-1.conf", "--from=admin-2.conf"]
    assert "same cluster" in output(*command[:-1], "--from=admin-1.conf", succeeds=False)
    assert "reclaim policy Retain" in output(*command, "--dry-run")
    assert cluster.request(CORTEN, "GET", f"{CORE}/services/web")[0] == 404
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as interrupted:
        assert any("Copied" in line for line in interrupted.stdout)
        interrupted.kill()
    started = time.monotonic()
    report = output(*command, "--hold")
    print(f"{report}resumed run: {time.monotonic() - started:.0f} s")
    assert ", 0 up to date" not in report and "differs" not in report
    assert client("kubectl", CORTEN, "get", "pods", "--output=name").split() == ["pod/bare"]
    output(*command[:-1], "--finish")
    assert "already migrated" in output(*command, succeeds=False)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path)
    parser.add_argument("--objects", type=int, default=10_000)
    options = parser.parse_args()
    with servers(options.programs) as cluster:
        cluster.start_controllers(CORTEN)
        populate(cluster, options.objects)
        before = identities(STOCK)
        migrate(cluster)
        wait("Pods are created", lambda: all(name in client("kubectl", CORTEN, "get", "pods") for name in ["db-0", "web-"]))
        wait("the token is issued", lambda: "token" in cluster.require(CORTEN, "GET", f"{CORE}/secrets/token")["data"])
        after = identities(CORTEN)
        changed = [(before.get(uid), after.get(uid)) for uid in before | after if before.get(uid) != after.get(uid)]
        assert not changed, changed[:3]
        assert "Bound" in client("kubectl", CORTEN, "get", "pvc")
        assert "once" not in client("kubectl", CORTEN, "get", "pods")
        for release in RELEASES:
            upgrade = ["upgrade", release, CHART, f"--namespace={release}", "--set=text=two", "--no-hooks"]
            assert "REVISION: 2" in client("helm", CORTEN, *upgrade)
        assert identities(STOCK) == before
        print(f"{len(after)} objects kept their identity, and {len(RELEASES)} Helm releases were upgraded")


main()
