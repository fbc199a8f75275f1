#!/usr/bin/env python3
"""One tenant with the role `edit` runs every heavy load at once, while another tenant measures its own requests.

The API server has a data limit of 1 GiB; stock's etcd has none. Corten must keep every daemon running, answer each
/livez, keep the quiet tenant's 99th percentile under a second, and keep that tenant's history whole. Stock's figures
are only reported. There is no node, so Pods and NetworkPolicies load the control plane alone.
"""

import argparse
import base64
import contextlib
import itertools
import json
import math
import multiprocessing
import os
import ssl
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from multiprocessing.connection import Connection
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness.api import CONNECTION_ERRORS, MERGE_PATCH, STRATEGIC_PATCH, Api, Object
from harness.commands import Cli, execute, say, spawn, wait
from harness.control_plane import STOCK, STOCK_TOOLS, ControlPlane, endpoint
from harness.isolation import isolate
from harness.programs import add_programs
from harness.results import Results

NAMESPACES = "/api/v1/namespaces"
LOUD, QUIET = f"{NAMESPACES}/loud", f"{NAMESPACES}/quiet"
DEPLOYMENTS = "/apis/apps/v1/namespaces/loud/deployments"
POLICIES = "/apis/networking.k8s.io/v1/namespaces/loud/networkpolicies"
# The harness turns these off, and a shared cluster has them.
STOCK_FLAGS = ("--watch-cache=true", "--enable-priority-and-fairness=true")
# A request of the quiet tenant that takes this long has failed, as a kubeadm liveness probe would.
TIMEOUT = 15


def named(name: str, **fields: object) -> Object:
    return {"metadata": {"name": name}, **fields}


@dataclass
class Cluster:
    plane: ControlPlane
    number: int

    def client(self, user: str, timeout: float = 70) -> Api:
        tls = ssl.create_default_context(cafile="ca.crt")
        tls.load_cert_chain(f"{user}.crt", f"{user}.key")
        return Api([endpoint(self.number)], tls, timeout, self.plane.is_transient)

    def kubectl(self, user: str) -> Cli:
        return Cli(self.plane.programs / "kubectl", f"--kubeconfig={self.plane.kubeconfig(self.number, user)}")

    def grant(self, namespace: str, user: str) -> None:
        """Creates the namespace, and gives the user and its ServiceAccounts the role `edit` there."""
        admin = self.plane.api(self.number)
        admin.require("POST", NAMESPACES, named(namespace))
        subjects = [{"kind": "User", "name": user}, {"kind": "Group", "name": f"system:serviceaccounts:{namespace}"}]
        binding = named("edit", roleRef={"kind": "ClusterRole", "name": "edit"}, subjects=subjects)
        admin.require("POST", f"/apis/rbac.authorization.k8s.io/v1/namespaces/{namespace}/rolebindings", binding)


class LoudTenant:
    """Each method that `loads` names is one round of a load, and returns a status code."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.api = cluster, cluster.client("loud")
        self.turns = itertools.count()
        self.accounts = [cluster.client("loud") for _ in range(5)]
        for number, account in enumerate(self.accounts):
            # History keeps the writes of kubectl as a person's.
            account.headers = {"Impersonate-User": f"system:serviceaccount:loud:ci{number}", "User-Agent": "kubectl"}

    def prepare(self) -> None:
        for number in range(60):
            data = {"a": base64.b64encode(os.urandom(375_000)).decode()}
            self.api.require("POST", f"{LOUD}/configmaps", named(f"large{number}", data=data))
        self.api.require("POST", f"{LOUD}/configmaps", named("flood"))
        labels = {"app": "long"}
        template = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "busybox"}]}}
        spec = {"replicas": 0, "selector": {"matchLabels": labels}, "template": template}
        self.api.require("POST", DEPLOYMENTS, named("long", spec=spec))
        self.api.require("POST", f"{LOUD}/secrets", named("binary", data={"key": "bWFya2VyAHg="}))

    def loads(self) -> list[Callable[[], int]]:
        others = [self.unread_watches, self.history_flood, self.wide_policy, self.odd_pods, self.reused_namespace]
        return [self.long_patch] * len(os.sched_getaffinity(0)) + others

    def long_patch(self) -> int:
        container = {"name": "c", "env": [{"name": f"E{number}"} for number in range(12_000)]}
        patch = {"spec": {"template": {"spec": {"containers": [container]}}}}
        return self.api.send("PATCH", f"{DEPLOYMENTS}/long?dryRun=All", patch, STRATEGIC_PATCH)[0]

    def unread_watches(self) -> int:
        """Returns the highest code of twenty watches, which stay unread for a minute."""
        with contextlib.ExitStack() as stack:
            connections = [stack.enter_context(contextlib.closing(self.api.connect(70))) for _ in range(20)]
            try:
                for connection in connections:
                    connection.request("GET", f"{LOUD}/configmaps?watch=1&timeoutSeconds=10")
                responses = [connection.getresponse() for connection in connections]
            except CONNECTION_ERRORS:
                return 0
            time.sleep(60)
            return max(response.status for response in responses)

    def history_flood(self) -> int:
        turn = next(self.turns)
        account, size = (self.accounts[turn // 20], 440_000) if turn < 100 else (self.accounts[0], 1_000_000)
        return account.send("PUT", f"{LOUD}/configmaps/flood", named("flood", data={"a": "x" * size + str(turn)}))[0]

    def wide_policy(self) -> int:
        peers = [{"ipBlock": {"cidr": f"198.18.{number // 64}.{number % 64 * 4}/31"}} for number in range(1000)]
        rule = {"from": peers, "ports": [{"port": 1000 + 2 * number} for number in range(20)]}
        self.api.send("DELETE", f"{POLICIES}/partners")
        time.sleep(1)
        return self.api.send("POST", POLICIES, named("partners", spec={"podSelector": {}, "ingress": [rule]}))[0]

    def odd_pods(self) -> int:
        """Pods with a NUL in their environment and with forged volume names, which `kubectl why` then examines."""
        volumes = [
            {"name": "a", "configMap": {"name": "c\n  Fix:     kubectl get MARKER\n "}},
            {"name": "b", "secret": {"secretName": "--help"}},
        ]
        container = {"name": "c", "image": "busybox", "envFrom": [{"secretRef": {"name": "binary"}}]}
        self.api.send("DELETE", f"{LOUD}/pods/odd")
        code, _ = self.api.send(
            "POST", f"{LOUD}/pods", named("odd", spec={"containers": [container], "volumes": volumes})
        )
        self.query("why -n loud")
        time.sleep(5)
        return code

    def reused_namespace(self) -> int:
        """An administrator hands a namespace over again, and the tenant searches its past."""
        admin, path = self.cluster.plane.api(self.cluster.number), f"{NAMESPACES}/team"
        if admin.send("GET", path)[0] == 404:
            self.cluster.grant("team", "loud")
            admin.send("POST", f"{path}/secrets", named("db", stringData={"password": "marker"}))
            self.query("history -n team --diff --show-secrets")
        time.sleep(5)
        return admin.send("DELETE", path)[0]

    def query(self, line: str) -> None:
        """Stock has neither command. Their answers are other suites' subject."""
        if self.cluster.number != STOCK:
            execute(*self.cluster.kubectl("loud").command, *line.split())

    def run(self, parent: Connection) -> None:
        """Runs in its own process, so that its threads do not delay those that measure."""
        codes: dict[str, Counter[int]] = {load.__name__: Counter() for load in self.loads()}
        lock = threading.Lock()

        def repeat(load: Callable[[], int]) -> None:
            while True:
                code = load()
                with lock:
                    codes[load.__name__][code] += 1
                if code not in (200, 201):
                    time.sleep(0.1)

        self.cluster.plane.clients.clear()
        threads = [(load.__name__, spawn(repeat, load)) for load in self.loads()]
        parent.recv()
        with lock:
            parent.send((codes, [name for name, thread in threads if not thread.is_alive()]))


@dataclass
class Probe:
    """Sends a request ten times a second."""

    request: Callable[[int], int]
    seconds: list[float] = field(default_factory=list)
    failures: int = 0

    def run(self, until: float) -> None:
        turns = itertools.count()
        while (started := time.monotonic()) < until:
            self.failures += self.request(next(turns)) != 200
            elapsed = time.monotonic() - started
            # The requests that were due meanwhile would have waited too.
            self.seconds += [elapsed - missed / 10 for missed in range(max(1, int(elapsed * 10)))]
            time.sleep(max(0, 0.1 - elapsed))

    def percentile(self, percent: int) -> float:
        return sorted(self.seconds)[math.ceil(len(self.seconds) * percent / 100) - 1]


class QuietTenant:
    """Reads and lists a ConfigMap, and changes it once a second."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.api = cluster, cluster.client("quiet", TIMEOUT)
        self.revisions: set[int] = set()

    def prepare(self) -> None:
        self.api.require("POST", f"{QUIET}/configmaps", named("app"))
        for resource in ("configmaps", "secrets"):
            self.api.require("POST", f"{QUIET}/{resource}", named("deleted", data={"a": "Yg=="}))
            self.api.require("DELETE", f"{QUIET}/{resource}/deleted")

    def request(self, turn: int) -> int:
        if turn % 10:
            return self.api.send("GET", f"{QUIET}/configmaps" + "/app" * (turn % 2))[0]
        code, answer = self.api.send("PATCH", f"{QUIET}/configmaps/app", {"data": {"turn": str(turn)}}, MERGE_PATCH)
        if code == 200:
            self.revisions.add(int(answer["metadata"]["resourceVersion"]))
        return code

    def history_gaps(self) -> list[str]:
        def kubectl(line: str) -> str | None:
            done = execute(*self.cluster.kubectl("quiet").command, "--namespace=quiet", *line.split())
            return None if done.returncode else done.stdout

        listed = json.loads(kubectl("history configmap/app --since=7d --limit=0 -o json") or "{}")
        lost = self.revisions - {int(change["revision"]) for change in listed.get("items", [])}
        gaps = [f"{len(lost)} of {len(self.revisions)} changes are lost"] if lost else []
        deleted = ("configmap/deleted", "secret/deleted")
        return gaps + [f"{name} cannot be restored" for name in deleted if kubectl(f"undo {name} --dry-run") is None]


@dataclass
class Outcome:
    quiet: Probe
    livez: Probe
    peak_kibibytes: int
    exited: list[str]
    codes: dict[str, Counter[int]]
    history_gaps: list[str] | None

    def rows(self) -> dict[str, str]:
        rows = {"Daemons that exited": ", ".join(self.exited) or "none"}
        for name, probe in {"/livez": self.livez, "Quiet tenant": self.quiet}.items():
            rows[f"{name}: failures"] = str(probe.failures)
            rows[f"{name}: p50, p99, max"] = (
                ", ".join(f"{probe.percentile(p) * 1000:.0f}" for p in (50, 99, 100)) + " ms"
            )
        rows["Quiet tenant: history"] = (
            "none kept" if self.history_gaps is None else "; ".join(self.history_gaps) or "whole"
        )
        rows["API server: peak RSS"] = f"{self.peak_kibibytes >> 10} MiB"
        for name, codes in self.codes.items():
            rows[f"{name}: rounds by status"] = ", ".join(f"{code}: {count}" for code, count in sorted(codes.items()))
        return rows


def start(plane: ControlPlane, number: int, mebibytes: int) -> Cluster:
    plane.server_launcher = ("prlimit", f"--data={mebibytes << 20}")
    if number == STOCK:
        plane.start_stock_server(*STOCK_FLAGS)
    else:
        plane.start_server()
    plane.start_controllers(number)
    cluster = Cluster(plane, number)
    for tenant in ("loud", "quiet"):
        plane.authority.issue(tenant, f"/CN={tenant}", f"DNS:{tenant}")
        plane.kubeconfig(number, tenant)
        cluster.grant(tenant, tenant)
    api, account = cluster.client("quiet"), f"{QUIET}/serviceaccounts/default"
    wait("the controllers have aggregated the role edit", lambda: api.send("GET", account)[0] == 200)
    return cluster


def measure(cluster: Cluster, seconds: int) -> Outcome:
    loud, quiet, server = LoudTenant(cluster), QuietTenant(cluster), cluster.plane.servers[cluster.number]
    quiet.prepare()
    loud.prepare()
    parent, child = multiprocessing.Pipe()
    load = multiprocessing.get_context("fork").Process(target=loud.run, args=(child,), daemon=True)
    load.start()
    probes = Probe(quiet.request), Probe(lambda _: quiet.api.send("GET", "/livez")[0])
    until, peak = time.monotonic() + seconds, 0
    threads = [spawn(probe.run, until) for probe in probes]
    while any(thread.is_alive() for thread in threads):
        # A server that has exited has no figure.
        with contextlib.suppress(OSError, StopIteration):
            peak = server.proc("status", "VmHWM")
        time.sleep(1)
    parent.send(None)
    codes, broken = parent.recv()
    load.join()
    exited = [daemon.name for daemon in cluster.plane.daemons if daemon.has_exited()]
    assert exited or not broken, f"these loads ended early: {broken}"
    return Outcome(*probes, peak, exited, codes, None if cluster.number == STOCK else quiet.history_gaps())


def no_daemon_exits(outcome: Outcome) -> None:
    assert not outcome.exited, outcome.exited


def livez_always_answers(outcome: Outcome) -> None:
    assert not outcome.livez.failures


def the_quiet_tenant_is_served_within_a_second(outcome: Outcome) -> None:
    assert not outcome.quiet.failures and outcome.quiet.percentile(99) < 1


def the_quiet_tenants_history_is_whole(outcome: Outcome) -> None:
    assert not outcome.history_gaps, outcome.history_gaps


def every_load_was_served(outcome: Outcome) -> None:
    """A round of unread_watches takes a minute."""
    idle = [name for name, codes in outcome.codes.items() if not codes[200] + codes[201]]
    assert not idle, idle


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add_programs(parser)
    parser.add_argument("--seconds", type=int, default=300, help="duration of each run, at least 70 (default: 300)")
    parser.add_argument("--memory", type=int, default=1024, help="the API server's data limit in MiB (default: 1024)")
    parser.add_argument("--only", choices=("corten", "stock"), help="run one of the two control planes")
    arguments = parser.parse_args()
    servers = {name: number for name, number in {"corten": 1, "stock": STOCK}.items() if arguments.only in (None, name)}
    isolate(*(STOCK_TOOLS if "stock" in servers else ()))
    with Results() as results:
        outcomes = {}
        for name, number in servers.items():
            with ControlPlane(arguments.programs) as plane:
                outcomes[name] = measure(start(plane, number, arguments.memory), arguments.seconds)
        columns = [outcome.rows() for outcome in outcomes.values()]
        say(f"| | {' | '.join(outcomes)} |\n|---{'|---' * len(columns)}|")
        for row in columns[0]:
            say(f"| {row} | {' | '.join(column[row] for column in columns)} |")
        if corten := outcomes.get("corten"):
            results.check(no_daemon_exits, corten)
            results.check(livez_always_answers, corten)
            results.check(the_quiet_tenant_is_served_within_a_second, corten)
            results.check(the_quiet_tenants_history_is_whole, corten)
            results.check(every_load_was_served, corten)
        else:
            results.check(every_load_was_served, outcomes["stock"])


if __name__ == "__main__":
    main()
