"""Corten's API server (number 1) and a stock one (number 2), in one isolated namespace."""

import contextlib
import os
import shutil
import subprocess
from pathlib import Path

from cluster import Cluster, isolate
from servers import start_stock

CORTEN, STOCK = 1, 2


def output(*command, succeeds=True, stdin=None):
    result = subprocess.run(command, input=stdin, text=True, capture_output=True, check=False)
    assert (result.returncode == 0) == succeeds, f"{command}:\n{result.stdout[-4000:]}{result.stderr[-4000:]}"
    return result.stdout if succeeds else result.stdout + result.stderr


def client(program, server, *arguments, stdin=None):
    return output(program, f"--kubeconfig=admin-{server}.conf", *arguments, stdin=stdin)


@contextlib.contextmanager
def servers(programs):
    isolate()
    with Cluster(programs) as cluster:
        os.environ["HOME"] = os.getcwd()
        cluster.start_server(CORTEN, "--service-cluster-ip-range=10.96.0.0/16")
        start_stock(cluster, Path(shutil.which("kube-apiserver")).parent)
        Path("servers").write_text("")
        for server in (CORTEN, STOCK):
            cluster.kubeconfig("admin", server)
        yield cluster
