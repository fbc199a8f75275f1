"""A node with an API server, both Corten's or both stock. There are no controllers, so Pods name their node."""

import collections
import contextlib
import functools
import http.client
import json
import os
import shutil
import threading
import time
import unittest
from pathlib import Path

import servers
from cluster import ADDRESSES, Cluster
from node import IS_STOCK, Node, run, write

DEFAULT = "/api/v1/namespaces/default"
PODS = f"{DEFAULT}/pods"
API_SERVER = "kube-apiserver"
# Small, so that a few megabytes of output rotate a log out of existence.
LOG_SIZE = "256Ki"
MAX_BACK_OFF = "3s"
# The number of the API server in the cluster.
SERVER = 2 if IS_STOCK else 1


@functools.cache
def add_addresses():
    for address in ADDRESSES:
        run("ip", "address", "add", f"{address}/32", "dev", "lo")


@functools.cache
def loses_exit_codes():
    """containerd 1.7 and 2.x delete exited tasks when they start, before any client can read the exit status."""
    return not run("containerd", "--version").split()[2].lstrip("v").startswith("1.6")


class ConnectedNode(Node):
    poll_interval = 0.25

    def __init__(self):
        add_addresses()
        unittest.addModuleCleanup(os.chdir, Path.cwd())
        self.cluster = Cluster(Path(os.environ["CORTEN_BIN"]))
        unittest.addModuleCleanup(self.cluster.__exit__, None)
        self.files = Path.cwd()
        if IS_STOCK:
            flags = ["--kubelet-client-certificate=admin.crt", "--kubelet-client-key=admin.key"]
            flags += ["--kubelet-preferred-address-types=InternalIP"]
            servers.start_stock(self.cluster, Path(os.environ["STOCK_CONTROL_PLANE"]), *flags)
            self.request("POST", "/api/v1/namespaces", {"metadata": {"name": "default"}}, allowed=[409])
        else:
            self.cluster.start_server(SERVER)
        self.kubeconfig = self.cluster.kubeconfig("admin", SERVER)
        self.request("POST", f"{DEFAULT}/serviceaccounts", {"metadata": {"name": "default"}})
        # Every version of every Pod that the API has shown, by name. A deletion appends None.
        self.history = collections.defaultdict(list)
        self.is_stopped = False
        super().__init__(IS_STOCK)
        threading.Thread(target=self.watch_pods, daemon=True).start()
        self.until("a ready Node", self.is_ready)

    def start_kubelet(self, *extra):
        cidr = f"10.88.{self.number}.0/24"
        node = {"metadata": {"name": "node"}, "spec": {"podCIDR": cidr, "podCIDRs": [cidr]}}
        self.request("POST", "/api/v1/nodes", node)
        write(self.path / "resolv.conf", "nameserver 192.0.2.53\n")
        flags = [f"--kubeconfig={self.kubeconfig}", f"--resolv-conf={self.path}/resolv.conf", "--max-pods=250"]
        key, certificate = self.files / "server.key", self.files / "kubelet.crt"
        options = ["-subj", "/CN=node", "-addext", "basicConstraints=CA:FALSE", "-addext", "subjectAltName=DNS:node"]
        run("openssl", "req", "-x509", "-CA", "ca.crt", "-CAkey", "ca.key", "-key", key, *options, "-out", certificate)
        flags += [f"--tls-cert-file={certificate}", f"--tls-private-key-file={key}"]
        flags += [f"--client-ca-file={self.files}/ca.crt", f"--container-log-max-size={LOG_SIZE}"]
        if not self.is_stock:
            flags += ["--client-name=admin", f"--max-container-restart-period={MAX_BACK_OFF}"]
        super().start_kubelet(*flags, *extra)

    def start_stock_kubelet(self, flags):
        super().start_stock_kubelet(
            flags,
            enableServer=True,
            serializeImagePulls=False,
            syncFrequency="10s",
            crashLoopBackOff={"maxContainerRestartPeriod": MAX_BACK_OFF},
            featureGates={"KubeletInUserNamespace": True, "KubeletCrashLoopBackOffMax": True},
        )

    def is_ready(self):
        conditions = self.request("GET", "/api/v1/nodes/node").get("status", {}).get("conditions", [])
        return any(condition["type"] == "Ready" and condition["status"] == "True" for condition in conditions)

    def kill(self, name):
        if name == API_SERVER:
            self.cluster.servers[SERVER].kill()
        else:
            super().kill(name)

    def restart(self, name):
        if name == API_SERVER:
            self.cluster.servers[SERVER].start()
            self.cluster.wait_until_ready(SERVER)
        else:
            super().restart(name)

    def stop(self, keep=0):
        self.is_stopped = True
        super().stop(keep)
        if directory := os.environ.get("KEEP_LOGS"):
            Path(directory).mkdir(parents=True, exist_ok=True)
            for log in [*self.path.glob("*.log"), *self.files.glob("*.log")]:
                shutil.copy(log, directory)

    @contextlib.contextmanager
    def response(self, method, path, body=None):
        media = "strategic-merge-patch+json" if method == "PATCH" else "json"
        with self.cluster.connect(SERVER) as connection:
            connection.timeout = 120
            connection.request(method, path, body and json.dumps(body), {"Content-Type": f"application/{media}"})
            yield connection.getresponse()

    def request(self, method, path, body=None, allowed=()):
        with self.response(method, path, body) as response:
            text = response.read().decode()
        assert response.status < 300 or response.status in allowed, f"{method} {path}: {response.status} {text}"
        return json.loads(text) if text.startswith("{") else text

    def watch_pods(self):
        version = "0"
        while not self.is_stopped:
            path = f"{PODS}?watch=true&resourceVersion={version}"
            with contextlib.suppress(OSError, http.client.HTTPException), self.response("GET", path) as response:
                for line in response if response.status == 200 else []:
                    if not line.endswith(b"\n") or (event := json.loads(line))["type"] == "ERROR":
                        break
                    pod = event["object"]
                    version = pod["metadata"]["resourceVersion"]
                    self.history[pod["metadata"]["name"]] += [pod, None] if event["type"] == "DELETED" else [pod]
            time.sleep(0.5)

    def pod(self, name):
        """The latest version of a Pod, or None."""
        return (self.history[name] or [None])[-1]
