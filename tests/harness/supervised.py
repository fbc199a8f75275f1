"""A whole control plane, Corten's or stock's, whose daemons are restarted as by systemd and can be disrupted."""

import itertools
import random
import signal
import threading
import time
from pathlib import Path

from .api import DEFAULT
from .commands import Daemon, say, spawn, wait
from .control_plane import API_SERVER, MANAGER, SCHEDULER, STOCK, ControlPlane

# Not a restart: the controller manager is frozen until a standby has taken over.
FROZEN_LEADER = "frozen-leader"
# The least time between random restarts, in which the scenarios make progress.
RESTART_INTERVAL = 15
CANARIES = "/apis/apps/v1/namespaces/default/deployments"
SERVER_FLAGS = """--service-cluster-ip-range=10.96.0.0/16 --history=3600
    --proxy-client-cert-file=server.crt --proxy-client-key-file=server.key"""


class SupervisedControlPlane(ControlPlane):
    """Stock is never disrupted: Corten must reach stock's undisturbed results."""

    def __init__(self, programs: Path, node_failures: bool) -> None:
        super().__init__(programs)
        self.node_failures = node_failures
        # Held during a disruption, and by a scenario that needs none to happen.
        self.disruption_lock = threading.RLock()
        self.last_disruption = 0.0
        self.controllers: dict[str, Daemon] = {}
        self.crashes: list[str] = []
        self.canaries = itertools.count()

    def start_all(self, is_stock: bool, servers: int) -> None:
        if is_stock:
            self.start_stock_server()
        else:
            for number in range(1, servers + 1):
                self.start_server(number, *SERVER_FLAGS.split())
        for program in (MANAGER, SCHEDULER):
            self.start_controller(program, "leader")
        spawn(self.supervise)
        self.wait_for_controllers()

    def close(self, show_logs: bool = False) -> None:
        with self.disruption_lock:
            super().close(show_logs)

    def disrupt(self, what: str) -> None:
        """Returns when the control plane works again."""
        if self.stock:
            return
        with self.disruption_lock:
            self.is_disrupted = True
            try:
                if what == FROZEN_LEADER:
                    self.freeze_leader()
                elif what == API_SERVER:
                    self.disrupt_server(random.choice(list(self.servers)))
                else:
                    self.disrupt_controller(what)
                self.wait_for_controllers()
            finally:
                self.is_disrupted = False
                self.last_disruption = time.monotonic()

    def disrupt_if_due(self, what: str) -> None:
        if self.disruption_lock.acquire(blocking=False):
            try:
                if time.monotonic() - self.last_disruption > RESTART_INTERVAL and self.controllers:
                    say(f"restarting {what}")
                    self.disrupt(what)
            finally:
                self.disruption_lock.release()

    def stop_controllers(self) -> None:
        with self.disruption_lock:
            while self.controllers:
                self.controllers.popitem()[1].kill()

    def faults(self) -> list[str]:
        """Crashes, and the panics in Corten's logs."""
        daemons = [] if self.stock else self.daemons
        lines = [f"{daemon.name}: {line[:300]}" for daemon in daemons for line in daemon.output().splitlines()]
        return self.crashes + [line for line in lines if "panic" in line.lower()]

    def start_controller(self, program: str, name: str) -> None:
        flags = ""
        if program == MANAGER:
            # Without Node failures, the long grace period saves the Leases, which a busy machine would miss.
            flags = f"""--node-monitor-grace-period={"40s" if self.node_failures else "10h"} --root-ca-file=ca.crt
                --horizontal-pod-autoscaler-sync-period=4s --horizontal-pod-autoscaler-downscale-stabilization=12s"""
        self.controllers[program] = self.start_component(program, STOCK if self.stock else 1, *flags.split(), name=name)

    def supervise(self) -> None:
        """A controller that has lost its Lease exits; any other exit is a crash."""
        while not self.is_closed:
            if self.disruption_lock.acquire(blocking=False):
                try:
                    for daemon in filter(Daemon.has_exited, [*self.servers.values(), *self.controllers.values()]):
                        say(message := f"{daemon.name} exited with {daemon.process.returncode}")
                        if daemon.process.returncode < 0 or daemon in self.servers.values():
                            self.crashes.append(message)
                        daemon.start()
                finally:
                    self.disruption_lock.release()
            time.sleep(1)

    def wait_for_controllers(self) -> None:
        """Waits until the Deployment controller has handled a new object."""
        api, name = self.api(), f"canary-{next(self.canaries)}"
        template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": "c", "image": "app"}]}}
        spec = {"replicas": 0, "selector": {"matchLabels": {"app": name}}, "template": template}
        wait("the default Namespace exists", lambda: api.request("GET", DEFAULT)[0] == 200)
        api.require("POST", CANARIES, {"metadata": {"name": name}, "spec": spec})

        def is_observed() -> bool:
            # The supervisor cannot do this during a disruption.
            if self.is_disrupted and (manager := self.controllers[MANAGER]).has_exited():
                manager.start()
            return bool(api.require("GET", f"{CANARIES}/{name}").get("status", {}).get("observedGeneration"))

        wait("the controllers work", is_observed, 300)

    def disrupt_server(self, number: int) -> None:
        self.servers[number].kill()
        if len(self.servers) > 1:
            # The controllers must fail over, rather than wait for this server.
            self.wait_for_controllers()
        self.restart_server(number)

    def disrupt_controller(self, program: str) -> None:
        self.controllers[program].kill()
        # The holder is dead, so the successor need not wait until the Lease expires.
        self.api().request("DELETE", f"/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/{program}")
        self.controllers[program].start()

    def freeze_leader(self) -> None:
        """The old leader wakes with stale caches, and must notice that it has been replaced."""
        leader = self.controllers[MANAGER]
        self.start_controller(MANAGER, f"standby-{next(self.canaries)}")
        leader.process.send_signal(signal.SIGSTOP)
        frozen_until = time.monotonic() + (55 if self.node_failures else 0)
        self.wait_for_controllers()
        time.sleep(max(0, frozen_until - time.monotonic()))
        logged = len(leader.output())
        leader.process.send_signal(signal.SIGCONT)
        time.sleep(5)
        if "leadership lost" not in leader.output()[logged:]:
            self.crashes.append(f"{leader.name} still leads after it was replaced")
        leader.kill()
