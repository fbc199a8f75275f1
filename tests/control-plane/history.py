#!/usr/bin/env python3
"""kubectl history and undo against a control plane, through a backup, and through a rolling upgrade."""

import argparse
import json
import shlex
import subprocess
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness.commands import execute, wait
from harness.control_plane import ControlPlane
from harness.isolation import isolate
from harness.programs import absolute, add_programs
from harness.results import Results


class Kubectl:
    def __init__(self, plane: ControlPlane, programs: Path, number: int = 1) -> None:
        self.cli = plane.cli(programs / "kubectl", number)

    def __call__(self, line: str, user: str = "", stdin: str = "", succeeds: bool = True) -> str:
        """Returns the standard output, or the standard error of a command that must fail."""
        identity = [f"--as={user}", "--as-group=system:masters"] if user else []
        done = execute(*self.cli.command, *identity, *shlex.split(line), stdin=stdin, **self.cli.options)
        assert (done.returncode == 0) == succeeds, f"{line}:\n{done.stdout}{done.stderr}"
        return done.stdout if succeeds else done.stderr

    def changes(self, line: str) -> list[dict]:
        """Oldest first."""
        return json.loads(self(f"history {line} -o json"))["items"][::-1]

    def users(self, line: str) -> list[str | None]:
        return [change.get("user") for change in self.changes(line)]

    def field(self, name: str, path: str) -> str:
        return self(f"get {name} -o jsonpath={{{path}}}")


def check_rollout(kubectl: Kubectl) -> None:
    image = ".spec.template.spec.containers[0].image"
    kubectl("create deployment web --image=web:1", "alice")
    kubectl("set image deployment/web web=web:2", "bob")
    kubectl("label deployment web app-", "carol")
    kubectl("wait deployment/web --for=jsonpath={.status.observedGeneration}=2")
    assert kubectl.users("deployment/web") == ["alice", "bob", "carol"]
    assert "system:serviceaccount:kube-system:deployment-controller" in kubectl.users("deployment/web --all")
    overview = kubectl("history --since 30m")
    assert "containers[web].image: web:1 -> web:2" in overview and "replicaset/" not in overview, overview
    created, updated, _ = kubectl.changes("deployment/web")
    assert kubectl.field(f"deployment/web --at {created['time']}", image) == "web:1"

    undo = f"undo deployment/web --revision {updated['revision']}"
    assert "+      - image: web:1" in kubectl(f"{undo} --dry-run")
    for answer in ["", "n\n"]:
        assert "cancelled" in kubectl(undo, stdin=answer, succeeds=False)
    assert kubectl.field("deployment/web", image) == "web:2"
    kubectl(undo, stdin="y\n")
    assert [kubectl.field("deployment/web", path) for path in [image, ".metadata.labels"]] == ["web:1", ""]
    assert "unchanged" in kubectl(undo)
    kubectl(f"undo deployment/web --to {created['revision']} --yes")
    assert kubectl.field("deployment/web", ".metadata.labels.app") == "web"


def check_concurrent_writes(kubectl: Kubectl) -> None:
    status = """patch deployment web --subresource=status -p '{"status":{"collisionCount":1}}'"""
    for write, exit_code in [(status, 0), ("label deployment web tier=front", 1)]:
        pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
        with subprocess.Popen([*kubectl.cli.command, "undo", "deployment/web"], **kubectl.cli.options, **pipes) as undo:
            assert undo.stdout.readline().startswith(b"Undo revision")
            kubectl(write)
            result = undo.communicate(b"y\n")
        assert undo.returncode == exit_code, result


def check_deletions(kubectl: Kubectl) -> None:
    kubectl("create job once --image=job:1")
    kubectl("create service nodeport web --tcp=80")
    kubectl("autoscale deployment web --max=3")
    kubectl("run single --image=web:1")
    address = kubectl.field("service/web", ".spec.clusterIP")
    for name in ["deployment/web", "job/once", "service/web", "hpa/web", "pod/single"]:
        kubectl(f"delete {name} --cascade=foreground", "dave")
        assert "by dave" in kubectl(f"undo {name} --yes")
        assert kubectl.field(name, ".metadata.finalizers") == ""
    assert kubectl.field("service/web", ".spec.clusterIP") == address
    kubectl("delete service web")
    kubectl(f"create service clusterip other --tcp=80 --clusterip={address}")
    assert "new cluster IP" in kubectl("undo service/web --yes")
    assert "kubectl delete" in kubectl("undo service/other --yes", succeeds=False)
    assert "not found" in kubectl("history service/absent", succeeds=False)

    kubectl("create role reader --verb=get,list --resource=pods")
    kubectl("create rolebinding reader --role=reader --user=reader")
    kubectl("delete pod single")
    assert "cannot create" in kubectl("undo pod/single --yes --as=reader", succeeds=False)
    kubectl("label namespace default pod-security.kubernetes.io/enforce=restricted")
    assert "PodSecurity" in kubectl("undo pod/single --yes", succeeds=False)


def check_secrets(kubectl: Kubectl) -> None:
    for value in ["first", "second"]:
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"}, "stringData": {"key": value}}
        kubectl("apply -f -", "alice", stdin=json.dumps(secret))
    assert "Zmlyc3Q= -> c2Vjb25k" in kubectl("history secret/db --show-secrets")
    for line in ["history", "history --diff", "history --diff -o yaml", "undo --yes"]:
        text = kubectl(f"{line} secret/db")
        assert "***" in text and not any(value in text for value in ["first", "second", "Zmly", "c2Vj"]), text
    assert kubectl.field("secret/db", ".data.key") == "Zmlyc3Q="


def check_server_side_apply(kubectl: Kubectl) -> None:
    def apply(data: dict[str, str]) -> None:
        manifest = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "applied"}, "data": data}
        kubectl("apply --server-side --field-manager=pipeline -f -", stdin=json.dumps(manifest))

    apply({"a": "1", "b": "1"})
    apply({"a": "2", "b": "1"})
    kubectl("undo configmap/applied --yes")
    apply({"a": "3", "b": "1"})
    kubectl("delete configmap/applied")
    kubectl("undo configmap/applied --yes")
    apply({"a": "4"})
    assert json.loads(kubectl.field("configmap/applied", ".data")) == {"a": "4"}


def check_erasure(kubectl: Kubectl) -> None:
    kubectl("create configmap leak --from-literal=password=marker")
    kubectl("""patch configmap leak -p '{"data":{"password":null}}'""")
    leaked = kubectl.changes("configmap/leak")[0]["revision"]
    assert "cancelled" in kubectl("history configmap/leak --erase", succeeds=False)
    assert "marker" in kubectl("history configmap/leak --diff")
    assert "history erased" in kubectl("history configmap/leak --erase --yes")
    page = json.loads(kubectl("history configmap/leak --diff -o json"))
    assert page["items"] == [] and page["reach"]["erased"], page
    for line in ["undo configmap/leak --yes", f"get configmap/leak --at {leaked}"]:
        assert "erased" in kubectl(line, succeeds=False)
    assert "not found" in kubectl("history configmap/absent --erase --yes", succeeds=False)
    assert "reaches back to" in kubectl("undo configmap/never --yes", succeeds=False)


def check_deleted_crd(kubectl: Kubectl) -> None:
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    names = {"plural": "widgets", "kind": "Widget"}
    crd = {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"},
        "spec": {"group": "example.com", "scope": "Namespaced", "names": names, "versions": [version]},
    }
    kubectl("create -f -", stdin=json.dumps(crd))
    kubectl("wait crd/widgets.example.com --for=condition=Established")
    kubectl("create namespace shop")
    widget = {"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "w"}}
    kubectl("create -n shop -f -", "alice", stdin=json.dumps(widget))
    kubectl("delete crd widgets.example.com")
    assert "widget/w" in kubectl("history -n shop")
    assert kubectl.users("widget/w -n shop") == ["alice", "system:apiserver"]
    assert "needs a namespace" in kubectl("history widget/w -n shop --erase --cascade --yes", succeeds=False)
    assert "history erased" in kubectl("history namespace/shop --erase --cascade --yes")
    assert kubectl.changes("widgets -n shop") == []


def check_restore(plane: ControlPlane, kubectl: Kubectl) -> None:
    kubectl("create configmap settings --from-literal=mode=fast", "alice")
    kubectl("delete configmap settings", "bob")
    before = kubectl.changes("configmap/settings --diff")
    plane.back_up()
    plane.servers[1].kill()
    plane.restore()
    plane.restart_server()
    assert kubectl.changes("configmap/settings --diff --since 7d") == before
    kubectl("undo configmap/settings --yes")
    assert kubectl.field("configmap/settings", ".data.mode") == "fast"
    assert kubectl.changes("configmap/leak --since 7d") == []
    assert kubectl.users("secret/db")[:3] == ["alice", "alice", "admin"]
    for flags in ["", f"--to {kubectl.changes('secret/db')[0]['revision']}"]:
        assert "no longer retained" in kubectl(f"undo secret/db --yes {flags}", succeeds=False)


def check_upgrade(programs: Path, released: Path) -> None:
    with ControlPlane(released) as plane:
        clients = {number: Kubectl(plane, programs, number) for number in (1, 2, 3)}
        for number in clients:
            plane.start_server(number)
        wait("all members vote", lambda: plane.cli(programs / "kubeadm")("members list").count("follower") == 2)

        def replace(number: int, directory: Path) -> None:
            plane.servers[number].terminate()
            plane.programs = directory
            plane.start_server(number)

        clients[1]("create configmap settings")
        clients[1]("label configmap settings step=0")
        # Release 0.1 does not record users.
        records_users = "--history-user-retention" in execute(released / "kube-apiserver", "--help").stdout
        expected = ["admin" if records_users else None] * 2
        assert clients[1].users("configmap/settings") == expected
        for upgraded in clients:
            replace(upgraded, programs)
            for number, kubectl in clients.items():
                kubectl(f"label configmap settings --overwrite step={upgraded}-{number}", "alice")
                expected.append("alice" if records_users or number <= upgraded else None)
        assert clients[1].users("configmap/settings") == expected
        assert len({kubectl("history configmap/settings --diff") for kubectl in clients.values()}) == 1
        replace(3, released)
        assert clients[3].field("configmap/settings", ".metadata.labels.step") == "3-3"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add_programs(parser)
    parser.add_argument("--released", type=absolute, help="programs of an earlier release to upgrade from")
    options = parser.parse_args()
    isolate()
    with Results() as results:
        with ControlPlane(options.programs) as plane:
            plane.start_server()
            plane.start_controllers()
            kubectl = Kubectl(plane, options.programs)
            for check in [check_rollout, check_concurrent_writes, check_deletions, check_secrets, check_erasure]:
                results.step(check, kubectl)
            results.step(check_deleted_crd, kubectl)
            results.step(check_server_side_apply, kubectl)
            results.step(check_restore, plane, kubectl)
        if options.released:
            results.step(check_upgrade, options.programs, options.released)


main()
