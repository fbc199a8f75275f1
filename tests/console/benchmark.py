"""Loads objects into an API server as controllers and kubelets would leave them, and times their diagnosis."""

import argparse
import contextlib
import json
import os
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import objects
from cluster import SUBJECTS, Cluster, isolate
from objects import Object


@contextlib.contextmanager
def creator(cluster: Cluster) -> Iterator[Callable[[Object], Object]]:
    """Yields a function that creates an object with its status, over one connection."""

    def send(method: str, path: str, body: Object) -> Object:
        connection.request(method, path, json.dumps(body), {"Content-Type": "application/json"})
        response = connection.getresponse()
        answer = json.load(response)
        assert response.status < 300, f"{method} {path}: {answer}"
        return answer

    def create(new: Object) -> Object:
        version, metadata = new["apiVersion"], new["metadata"]
        scope = f"/namespaces/{metadata['namespace']}" if "namespace" in metadata else ""
        path = f"/{'apis' if '/' in version else 'api'}/{version}{scope}/{new['kind'].lower()}s"
        created = send("POST", f"{path}?fieldManager=kube-controller-manager", new)
        if "status" in new:
            created["status"] = created.get("status", {}) | new["status"]
            send("PUT", f"{path}/{metadata['name']}/status?fieldManager=kubelet", created)
        return created

    with cluster.connect(1) as connection:
        connection.timeout = 60
        yield create


def load(cluster: Cluster, applications: int) -> None:
    def load_namespace(first: int) -> None:
        with creator(cluster) as create:
            namespace = f"team-{first // objects.APPLICATIONS_PER_NAMESPACE}"
            create(objects.new("v1", "Namespace", namespace))
            create(objects.new("v1", "ServiceAccount", "default", namespace))
            for number in range(first, min(applications, first + objects.APPLICATIONS_PER_NAMESPACE)):
                objects.Application(namespace, number).create(create)

    with creator(cluster) as create:
        for number in range(objects.NODES):
            create(objects.node(number))
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(load_namespace, range(0, applications, objects.APPLICATIONS_PER_NAMESPACE)))


def time_command(command: str, expected: list[str], runs: int) -> None:
    durations = []
    for _ in range(runs):
        start = time.monotonic()
        result = subprocess.run(command.split(), capture_output=True, text=True, check=False)
        durations.append(1000 * (time.monotonic() - start))
        assert all(text in result.stdout for text in expected), result
    print(f"{command}: median {statistics.median(durations):.0f} ms, worst {max(durations):.0f} ms")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path)
    parser.add_argument("--pods", type=int, default=10_000)
    parser.add_argument("--runs", type=int, default=5)
    options = parser.parse_args()
    isolate()
    web, applications = Path.cwd(), max(1, options.pods // objects.REPLICAS)
    # History treats writes by system users as those of controllers.
    SUBJECTS["admin"] = "/CN=system:benchmark/O=system:masters"
    with Cluster(options.programs) as cluster:
        cluster.start_server(1)
        load(cluster, applications)
        pods = applications * objects.REPLICAS
        failing = [f"app-{number}" for number in range(0, applications, objects.FAILING_EVERY)]
        print(f"{pods} Pods on {objects.NODES} Nodes; {applications} Deployments and Services, {len(failing)} failing")
        os.environ |= {"KUBECONFIG": str(cluster.kubeconfig("admin", 1)), "PODS": str(pods), "RUNS": str(options.runs)}
        time_command("kubectl get pods -A", failing, options.runs)
        time_command("kubectl why", ["ImagePullBackOff", *failing], options.runs)
        subprocess.run(["node_modules/.bin/playwright", "test", "--project=benchmark"], cwd=web, check=True)


main()
