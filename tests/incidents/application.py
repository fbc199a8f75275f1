"""An application with data in a namespace of its own, and the controllers that react when it is damaged."""

import base64
import json
import secrets
import ssl
import subprocess
import threading
import time
from collections.abc import Callable
from pathlib import Path

from harness.api import MERGE_PATCH, Api, Object
from harness.commands import Cli, Timeout, execute, spawn, wait

GROUP = "incidents.example.com"
FINALIZER = f"{GROUP}/resources"
PATHS = {
    "app": f"/apis/{GROUP}/v1/namespaces/{{}}/applications",
    "deploy": "/apis/apps/v1/namespaces/{}/deployments",
    "sts": "/apis/apps/v1/namespaces/{}/statefulsets",
    "pod": "/api/v1/namespaces/{}/pods",
    "pvc": "/api/v1/namespaces/{}/persistentvolumeclaims",
    "secret": "/api/v1/namespaces/{}/secrets",
    "ns": "/api/v1/namespaces",
    "pv": "/api/v1/persistentvolumes",
}
# A volume gets a random ID, and the password with which it was first used. Like a database, it refuses another.
PROGRAM = """[ -e /d/id ] || { echo "$PASSWORD" > /d/password; head -c 99 /dev/urandom | md5sum > /d/id; }
[ "$PASSWORD" = "$(cat /d/password)" ] && exec sleep 9999"""
SECONDS = 75


def install_definition(kubectl: Cli) -> None:
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": GROUP,
        "scope": "Namespaced",
        "names": {"plural": "applications", "kind": "Application", "shortNames": ["app"]},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    name = f"applications.{GROUP}"
    definition = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "spec": spec}
    kubectl("create -f -", stdin=json.dumps(definition | {"metadata": {"name": name}}))
    kubectl(f"wait crd/{name} --for=condition=Established")


def robot(kubectl: Cli, name: str = "robot") -> Api:
    """A ServiceAccount whose client is neither kubectl nor Helm, like an operator or a GitOps controller."""
    kubectl(f"create serviceaccount {name}")
    kubectl(f"create clusterrolebinding {name} --clusterrole=cluster-admin --serviceaccount=default:{name}")
    cluster = json.loads(kubectl("config view --raw --flatten --minify -o json"))["clusters"][0]["cluster"]
    tls = ssl.create_default_context(cadata=base64.b64decode(cluster["certificate-authority-data"]).decode())
    api = Api([cluster["server"].removeprefix("https://")], tls, 60, lambda code: code in (0, 429, 503))
    api.headers = {"Authorization": f"Bearer {kubectl(f'create token {name} --duration=8h').strip()}", "User-Agent": name}
    return api


def claim_spec(storage_class: str | None) -> Object:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    return spec | {"storageClassName": storage_class}


def pod_spec(claim: str | None) -> Object:
    container = {
        "name": "app",
        "image": "test.local/busybox:1",
        "imagePullPolicy": "Never",
        "command": ["sh", "-c", PROGRAM],
        "env": [{"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": "password", "key": "value"}}}],
        "volumeMounts": [{"name": "data", "mountPath": "/d"}],
    }
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}] if claim else []
    return {"terminationGracePeriodSeconds": 1, "containers": [container], "volumes": volumes}


def workload(kind: str, storage_class: str | None = None, **spec: object) -> Object:
    """A Deployment with the claim `data`, or a StatefulSet with the claims `data-db-N`."""
    template = {"metadata": {"labels": {"role": "db"}}, "spec": pod_spec("data" if kind == "deploy" else None)}
    common = {"selector": {"matchLabels": {"role": "db"}}, "template": template}
    if kind == "sts":
        claims = [{"metadata": {"name": "data"}, "spec": claim_spec(storage_class)}]
        common |= {"podManagementPolicy": "Parallel", "volumeClaimTemplates": claims}
    return {"spec": common | spec}


def password() -> Object:
    return {"stringData": {"value": secrets.token_hex(8)}}


class Namespace:
    """`kubectl` is a person. `api` is a controller, and also observes."""

    def __init__(self, name: str, kubectl: Cli, api: Api) -> None:
        self.name, self.api = name, api
        self.kubectl = Cli(*kubectl.command, f"--namespace={name}", **kubectl.options)

    def path(self, name: str) -> str:
        """Of `TYPE` or `TYPE/NAME`."""
        kind, slash, rest = name.partition("/")
        return PATHS[kind].format(self.name) + slash + rest

    def get(self, name: str) -> Object | None:
        code, answer = self.api.request("GET", self.path(name))
        assert code in (200, 404), answer
        return answer if code == 200 else None

    def all(self, kind: str) -> dict[str, Object]:
        return {item["metadata"]["name"]: item for item in self.api.require("GET", self.path(kind))["items"]}

    def ensure(self, name: str, body: Object, **metadata: object) -> None:
        """Creates an object if it is missing and the server allows it."""
        kind, _, name = name.partition("/")
        if kind == "app":
            body = body | {"apiVersion": f"{GROUP}/v1", "kind": "Application"}
        self.api.request("POST", self.path(kind), body | {"metadata": {"name": name, **metadata}})

    def patch(self, name: str, patch: Object) -> None:
        self.api.request("PATCH", self.path(name), patch, MERGE_PATCH)

    def volumes(self) -> dict[str, str]:
        """The volume of each bound claim."""
        claims = self.all("pvc").items()
        return {name: claim["spec"]["volumeName"] for name, claim in claims if claim["status"]["phase"] == "Bound"}

    def wait(self, what: str, condition: Callable[[], object]) -> None:
        try:
            wait(f"{self.name}: {what}", condition, SECONDS, 0.5)
        except Timeout as error:
            raise Timeout(f"{error}\n{self.kubectl('get pods,pvc')}{self.kubectl('why', succeeds=None)}") from None

    def await_pods(self, count: int) -> None:
        def is_running(pod: Object) -> bool:
            statuses = pod["status"].get("containerStatuses", [{}])
            return "deletionTimestamp" not in pod["metadata"] and statuses[0].get("ready", False)

        self.wait(f"{count} Pods run", lambda: [*map(is_running, self.all("pod").values())] == [True] * count)

    def await_deletion(self, *names: str) -> None:
        self.wait(f"{names} are gone", lambda: not any(map(self.get, names)))

    def revision(self) -> int:
        return int(self.api.require("GET", "/corten/history/v1/revision")["revision"])

    def settle(self, seconds: float = 2) -> None:
        """Waits until the controllers have left the namespace's data and workloads alone for a while."""

        def state() -> object:
            objects = [item for kind in ("app", "deploy", "sts", "pvc", "secret") for item in self.all(kind).values()]
            return [(item["metadata"]["uid"], item["metadata"].get("finalizers"), item.get("spec")) for item in objects]

        def is_quiet() -> bool:
            before = state()
            time.sleep(seconds)
            return state() == before

        self.wait("the controllers are quiet", is_quiet)

    def undo(self, arguments: str, timeout: str = "45s") -> subprocess.CompletedProcess[str]:
        """Both outputs are in `stdout`."""
        command = [*self.kubectl.command, "undo", *arguments.split(), "--yes", f"--timeout={timeout}"]
        done = execute(*command, **self.kubectl.options)
        done.stdout = f"$ kubectl undo {arguments}\n{done.stdout}{done.stderr}"
        return done

    def files(self) -> dict[str, str]:
        """The ID in each local volume of this namespace, in its place or in the trash."""
        paths = {name: volume["spec"].get("local", {}).get("path") for name, volume in self.all("pv").items()}
        found = {name: Path(path) for name, path in paths.items() if path and f"_{self.name}_" in path}
        selector = f"labelSelector=corten.dev/claim-namespace={self.name}"
        for item in self.api.require("GET", f"/api/v1/namespaces/kube-system/configmaps?{selector}")["items"]:
            volume = json.loads(item["data"]["entry.json"])["volume"]
            found[volume["metadata"]["name"]] = Path(volume["spec"]["local"]["path"])
        files = {}
        for name, directory in found.items():
            for place in (directory, directory.with_name(".trash") / name / "data", directory):
                if (place / "id").exists():
                    files[name] = (place / "id").read_text()
        return files


class Loop:
    """Calls a controller's function five times a second, for the length of a `with` block."""

    def __init__(self, reconcile: Callable[[], None]) -> None:
        self.reconcile, self.stop, self.has_failed = reconcile, threading.Event(), True

    def __enter__(self) -> None:
        self.thread = spawn(self.run)

    def __exit__(self, *_: object) -> None:
        self.stop.set()
        self.thread.join()
        assert not self.has_failed, "a controller of the test has failed"

    def run(self) -> None:
        while not self.stop.wait(0.2):
            self.reconcile()
        self.has_failed = False


class Operator:
    """Keeps the objects of the Application `shop`. Without `owns`, it deletes them by name under a finalizer."""

    def __init__(self, namespace: Namespace, objects: Callable[[], dict[str, Object]], owns: bool) -> None:
        self.namespace, self.objects, self.owns = namespace, objects, owns

    def create_application(self) -> None:
        self.namespace.ensure("app/shop", {"spec": {"size": 1}}, finalizers=[] if self.owns else [FINALIZER])

    def reconcile(self) -> None:
        namespace = self.namespace
        if not (application := namespace.get("app/shop")):
            return
        if "deletionTimestamp" in application["metadata"]:
            for name in [*self.objects(), *(f"pvc/{claim}" for claim in namespace.all("pvc"))]:
                namespace.api.request("DELETE", namespace.path(name))
            namespace.patch("app/shop", {"metadata": {"finalizers": None}})
            return
        uid = application["metadata"]["uid"]
        owner = {"apiVersion": f"{GROUP}/v1", "kind": "Application", "name": "shop", "uid": uid, "controller": True}
        for name, body in self.objects().items():
            if not namespace.get(name):
                namespace.ensure(name, body, ownerReferences=[owner] if self.owns else [])
