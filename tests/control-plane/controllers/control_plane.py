"""Corten's or stock's daemons on a `Cluster`, a client that fails over, and restarts."""

import contextlib
import http.client
import itertools
import json
import os
import random
import signal
import sys
import threading
import time
from pathlib import Path

from cluster import Cluster, Daemon, wait
from servers import start_stock

API_SERVER = "kube-apiserver"
MANAGER = "kube-controller-manager"
SCHEDULER = "kube-scheduler"
# Not a restart: the controller manager is frozen until a standby has taken over.
FROZEN_LEADER = "frozen-leader"
MERGE_PATCH = "application/merge-patch+json"
STRATEGIC_PATCH = "application/strategic-merge-patch+json"
CONNECTION_ERRORS = (OSError, http.client.HTTPException)
# The least time between random restarts, in which the scenarios make progress.
RESTART_INTERVAL = 15
CANARIES = "/apis/apps/v1/namespaces/default/deployments"


def spawn(target, *arguments):
    thread = threading.Thread(target=target, args=arguments, daemon=True)
    thread.start()
    return thread


def say(line):
    """Unlike `print`, keeps the lines of concurrent threads apart."""
    sys.stdout.write(f"{line}\n")


class ControlPlane:
    """Stock is never disrupted: Corten must reach stock's undisturbed results."""

    def __init__(self, options, node_failures):
        self.options = options
        self.is_stock = options.is_stock
        self.node_failures = node_failures
        self.stopped = threading.Event()
        self.local = threading.local()
        # Held during a disruption, and by a scenario that needs none to happen.
        self.disruption_lock = threading.RLock()
        self.is_disrupted = False
        self.last_disruption = 0
        self.controllers = {}
        self.crashes = []
        self.canaries = itertools.count()

    def __enter__(self):
        with contextlib.ExitStack() as stack:
            stack.callback(os.chdir, "/")
            self.cluster = stack.enter_context(Cluster(self.options.programs))
            stack.callback(self.stopped.set)
            self.start_servers()
            for program in (MANAGER, SCHEDULER):
                self.controllers[program] = self.start_controller(program, "leader")
            spawn(self.supervise)
            self.wait_for_controllers()
            self.stack = stack.pop_all()
        return self

    def __exit__(self, *failure):
        return self.stack.__exit__(*failure)

    def connect(self, number=None, timeout=70):
        endpoint = self.cluster.endpoint(number or random.choice(list(self.cluster.servers)))
        return http.client.HTTPSConnection(endpoint, context=self.cluster.admin, timeout=timeout)

    def request(self, method, path, body=None, media="application/json", retry=True):
        """Returns the status code and the JSON body. Retries, on any server, while they are unavailable."""
        deadline = time.monotonic() + 240
        is_uncertain = False
        while not self.stopped.is_set() and time.monotonic() < deadline:
            try:
                code, answer = self.send(method, path, body, media)
                is_transient = code in (429, 503, 504) or (code == 500 and self.is_disrupted)
                if is_uncertain and method == "POST" and answer.get("reason") == "AlreadyExists":
                    return self.request("GET", f"{path}/{body['metadata']['name']}")
                if not (retry and is_transient):
                    return code, answer
            except CONNECTION_ERRORS:
                self.local.connection = None
            is_uncertain = True
            time.sleep(0.3)
        raise TimeoutError(f"{method} {path}: no API server answers")

    def require(self, method, path, body=None, media="application/json"):
        code, answer = self.request(method, path, body, media)
        assert code < 300, f"{method} {path}: {code} {answer.get('message')}"
        return answer

    def disrupt(self, what):
        """Returns when the control plane works again."""
        if self.is_stock:
            return
        with self.disruption_lock:
            self.is_disrupted = True
            try:
                if what == FROZEN_LEADER:
                    self.freeze_leader()
                elif what == API_SERVER:
                    self.restart_server(random.choice(list(self.cluster.servers)))
                else:
                    self.restart_controller(what)
                self.wait_for_controllers()
            finally:
                self.is_disrupted = False
                self.last_disruption = time.monotonic()

    def disrupt_if_due(self, what):
        if self.disruption_lock.acquire(blocking=False):
            try:
                if time.monotonic() - self.last_disruption > RESTART_INTERVAL and self.controllers:
                    say(f"restarting {what}")
                    self.disrupt(what)
            finally:
                self.disruption_lock.release()

    def stop_controllers(self):
        with self.disruption_lock:
            while self.controllers:
                self.controllers.popitem()[1].kill()

    def faults(self):
        """Crashes, and the panics in Corten's logs."""
        logs = [] if self.is_stock else sorted(Path().glob("*.log"))
        lines = [f"{log}: {line[:300]}" for log in logs for line in log.read_text(errors="replace").splitlines()]
        return self.crashes + [line for line in lines if "panic" in line.lower()]

    def send(self, method, path, body, media):
        connection = self.local.connection = getattr(self.local, "connection", None) or self.connect()
        connection.request(method, path, None if body is None else json.dumps(body), {"Content-Type": media})
        response = connection.getresponse()
        text = response.read()
        return response.status, json.loads(text) if text.startswith(b"{") else {}

    def start_servers(self):
        if self.is_stock:
            start_stock(self.cluster, self.options.programs)
            return
        flags = """--service-cluster-ip-range=10.96.0.0/16 --history=3600
            --proxy-client-cert-file=server.crt --proxy-client-key-file=server.key"""
        for number in range(1, self.options.servers + 1):
            self.cluster.start_server(number, *flags.split())

    def start_controller(self, program, name):
        kubeconfig = self.cluster.kubeconfig("admin" if self.is_stock else program, min(self.cluster.servers))
        flags = f"--kubeconfig={kubeconfig}"
        if self.is_stock:
            flags += " --leader-elect=false --secure-port=0 --kube-api-qps=200 --kube-api-burst=300"
        if program == MANAGER:
            # Without Node failures, the long grace period saves the Leases, which a busy machine would miss.
            flags += f""" --node-monitor-grace-period={"40s" if self.node_failures else "10h"} --root-ca-file=ca.crt
                --horizontal-pod-autoscaler-sync-period=4s --horizontal-pod-autoscaler-downscale-stabilization=12s"""
        daemon = Daemon(self.options.programs / program, name, flags.split())
        self.cluster.controllers.append(daemon)
        return daemon

    def supervise(self):
        """Restarts daemons as systemd would. One that has lost its Lease exits; anything else is a crash."""
        while not self.stopped.wait(1):
            if not self.disruption_lock.acquire(blocking=False):
                continue
            try:
                for daemon in [*self.cluster.servers.values(), *self.controllers.values()]:
                    if (code := daemon.process.poll()) is not None and not self.stopped.is_set():
                        say(f"{daemon.name} exited with {code}")
                        if code < 0 or daemon in self.cluster.servers.values():
                            self.crashes.append(f"{daemon.name} exited with {code}")
                        daemon.start()
            finally:
                self.disruption_lock.release()

    def wait_for_controllers(self):
        """Waits until the Deployment controller has handled a new object."""
        name = f"canary-{next(self.canaries)}"
        template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": "c", "image": "app"}]}}
        spec = {"replicas": 0, "selector": {"matchLabels": {"app": name}}, "template": template}
        wait("the default Namespace exists", lambda: self.request("GET", "/api/v1/namespaces/default")[0] == 200)
        self.require("POST", CANARIES, {"metadata": {"name": name}, "spec": spec})

        def is_observed():
            # The supervisor cannot do this during a disruption.
            if self.is_disrupted and (manager := self.controllers[MANAGER]).process.poll() is not None:
                manager.start()
            return self.require("GET", f"{CANARIES}/{name}").get("status", {}).get("observedGeneration")

        wait("the controllers work", is_observed, 300)

    def restart_server(self, number):
        server = self.cluster.servers[number]
        server.kill()
        if len(self.cluster.servers) > 1:
            # The controllers must fail over, rather than wait for this server.
            self.wait_for_controllers()
        server.start()
        self.cluster.wait_until_ready(number)

    def restart_controller(self, program):
        self.controllers[program].kill()
        # The holder is dead, so the successor need not wait until the Lease expires.
        self.request("DELETE", f"/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/{program}")
        self.controllers[program].start()

    def freeze_leader(self):
        """The old leader wakes with stale caches, and must notice that it has been replaced."""
        leader = self.controllers[MANAGER]
        self.controllers[MANAGER] = self.start_controller(MANAGER, f"standby-{next(self.canaries)}")
        leader.process.send_signal(signal.SIGSTOP)
        frozen_until = time.monotonic() + (55 if self.node_failures else 0)
        self.wait_for_controllers()
        time.sleep(max(0, frozen_until - time.monotonic()))
        leader.process.send_signal(signal.SIGCONT)
        time.sleep(5)
        leader.kill()
