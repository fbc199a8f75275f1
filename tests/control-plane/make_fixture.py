#!/usr/bin/env python3
"""Writes a release's data directory and backup, for crates/apiserver/tests/persistence."""

import argparse
import subprocess
import tarfile
import time
from pathlib import Path

from cluster import CONFIG_MAPS, EVENTS, Cluster, event, isolate, wait


def write(cluster, stage):
    for lines in [5, 1_000, 12_000]:
        name = f"{stage}-{lines}"
        body = {"metadata": {"name": name}, "data": {"text": f"{name} " * lines}}
        cluster.require(1, "POST", CONFIG_MAPS, body)
    cluster.require(1, "POST", CONFIG_MAPS, {"metadata": {"name": f"{stage}-deleted"}})
    cluster.require(1, "DELETE", f"{CONFIG_MAPS}/{stage}-deleted")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path)
    parser.add_argument("archive", type=lambda text: Path(text).resolve())
    arguments = parser.parse_args()
    isolate()
    with Cluster(arguments.programs) as cluster:
        cluster.start_server(1)
        server = cluster.servers[1]
        cluster.require(1, "POST", EVENTS, event("old"))
        write(cluster, "settled")
        # A restart closes the history file; compaction then moves its records to sled.
        server.process.terminate()
        server.process.wait()
        first = min(Path("store-1/history").iterdir())
        server.start("--history=3")
        cluster.wait_until_ready(1)
        write(cluster, "history")
        wait("the first history file is gone", lambda: not first.exists())
        time.sleep(1)
        kubeconfig = f"--kubeconfig={cluster.kubeconfig('admin', 1)}"
        subprocess.run([cluster.programs / "kubeadm", "backup", kubeconfig, "backup"], check=True)
        write(cluster, "logged")
        server.kill()
        with tarfile.open(arguments.archive, "w:gz") as archive:
            archive.add("store-1", "store")
            archive.add("backup")


if __name__ == "__main__":
    main()
