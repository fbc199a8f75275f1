#!/usr/bin/env python3
"""Measures the API server's disk writes in an idle cluster with two nodes' heartbeats."""

import argparse
import time
from pathlib import Path

from cluster import DEFAULT_PROGRAMS, Cluster, isolate

LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"


def heartbeats(cluster, seconds):
    """Each node renews its Lease every ten seconds."""
    for beat in range(seconds // 5):
        name = f"node-{beat % 2}"
        now = time.strftime("%Y-%m-%dT%H:%M:%S.000000Z", time.gmtime())
        lease = {
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": {"name": name},
            "spec": {"holderIdentity": name, "leaseDurationSeconds": 40, "renewTime": now},
        }
        cluster.require(1, "PATCH", f"{LEASES}/{name}?fieldManager=kubelet", lease)
        time.sleep(5)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, nargs="?", default=DEFAULT_PROGRAMS)
    parser.add_argument("--seconds", type=int, default=180)
    arguments = parser.parse_args()
    isolate()
    with Cluster(arguments.programs) as cluster:
        cluster.start_server(1)
        cluster.start_controllers(1)
        heartbeats(cluster, 70)
        server = cluster.servers[1]
        before, started = server.proc("io", "write_bytes"), time.monotonic()
        heartbeats(cluster, arguments.seconds)
        rate = (server.proc("io", "write_bytes") - before) / (time.monotonic() - started)
        assert all(daemon.process.poll() is None for daemon in cluster.daemons())
        print(f"{rate * 86400 / 1e9:.2f} GB a day")


if __name__ == "__main__":
    main()
