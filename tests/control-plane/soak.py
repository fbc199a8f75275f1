#!/usr/bin/env python3
"""Soak test of three control planes under faults, with retention scaled down. Needs root.

Each round injects one fault during writes, renews every certificate and a ServiceAccount token,
and checks that nothing is lost, no daemon has exited, the controllers act, Events expire and
history is compacted. Runs of 30 minutes or more also check that resource use levels off.
"""

import argparse
import itertools
import os
import random
import signal
import ssl
import statistics
import subprocess
import threading
import time
from pathlib import Path

from cluster import CONFIG_MAPS, DEFAULT_PROGRAMS, EVENTS, Cluster, event, isolate, run, wait

SERVERS = [1, 2, 3]
KEYS = 100
# Enough to fill the watch cache's window (64 MiB a resource) in the first half of a 30-minute run.
PADDING = 40_000
# Growth that is allowed in the last quarter of a run, on top of 10 %.
SLACK = {"memory MiB": 8, "disk MiB": 24, "descriptors": 6}


class Load(threading.Thread):
    """Rewrites ConfigMaps and creates Events through any server, and notes what was acknowledged."""

    def __init__(self, cluster):
        super().__init__(daemon=True)
        self.cluster = cluster
        self.acknowledged = {}
        self.writes = 0

    def run(self):
        server = 1
        for number in itertools.count():
            name = f"key-{number % KEYS}"
            data = {"number": str(number), "padding": os.urandom(1000).hex().ljust(PADDING, "x")}
            body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data}
            path = f"{CONFIG_MAPS}/{name}?fieldManager=soak"
            status, answer = self.cluster.request(server, "PATCH", path, body)
            if status in (200, 201):
                self.acknowledged[name] = (int(answer["metadata"]["resourceVersion"]), data)
                self.writes += 1
                if number % 10 == 0:
                    self.cluster.request(server, "POST", EVENTS, event(f"load-{number}"))
            if status not in (200, 201) or number % 50 == 0:
                server = server % 3 + 1
            time.sleep(0.15)

    def verify(self, server):
        expected = dict(self.acknowledged)
        items = self.cluster.require(server, "GET", CONFIG_MAPS)["items"]
        stored = {item["metadata"]["name"]: item for item in items}
        for name, (revision, data) in expected.items():
            found = int(stored[name]["metadata"]["resourceVersion"])
            is_kept = found > revision or (found, stored[name]["data"]) == (revision, data)
            assert is_kept, f"server {server} has lost revision {revision} of {name}"


def pause(daemons):
    """Longer than the history and than a Lease."""
    for daemon in daemons:
        daemon.process.send_signal(signal.SIGSTOP)
    time.sleep(25)
    for daemon in daemons:
        daemon.process.send_signal(signal.SIGCONT)


def pause_one(cluster, number):
    pause([cluster.servers[number]])


def pause_all(cluster, _):
    pause(cluster.servers.values())


def kill_one(cluster, number):
    # Server 1 lives through the whole run, so that a leak would show.
    server = cluster.servers[max(number, 2)]
    server.kill()
    time.sleep(15)
    server.start()


def kill_majority(cluster, _):
    for number in (2, 3):
        cluster.servers[number].kill()
    time.sleep(10)
    for number in (2, 3):
        cluster.servers[number].start()


def partition(cluster, number):
    def controllers_have_left():
        ss = ["ss", "-Htnp", "state", "established", "dst", cluster.endpoint(number)]
        return b"kube-controller" not in subprocess.check_output(ss)

    run("nft add table ip soak")
    run("nft add chain ip soak input { type filter hook input priority 0 ; }")
    run(f"nft add rule ip soak input ip daddr 10.99.1.{number} drop")
    unready = wait("/readyz fails", lambda: cluster.request(number, "GET", "/readyz")[0] == 500)
    left = unready + wait("its clients have left", controllers_have_left, seconds=30)
    print(f"  not ready after {unready:.1f} s, clients gone after {left:.1f} s")
    time.sleep(10)
    run("nft delete table ip soak")


def check_controllers(cluster, name):
    """A ReplicaSet gets a Pod, and the scheduler marks that as unschedulable."""
    sets = "/apis/apps/v1/namespaces/default/replicasets"
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": "c", "image": "i"}]}}
    spec = {"selector": {"matchLabels": {"app": name}}, "template": template}
    body = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": {"name": name}, "spec": spec}
    cluster.require(1, "PATCH", f"{sets}/{name}?fieldManager=soak", body)
    pods = f"/api/v1/namespaces/default/pods?labelSelector=app%3D{name}"
    wait("the controllers act", lambda: "Unschedulable" in str(cluster.require(1, "GET", pods)))
    cluster.request(1, "DELETE", f"{sets}/{name}")


def check_server(cluster, number, marker, token):
    def status(path):
        return cluster.request(number, "GET", path)[0]

    def serves_new_certificate():
        try:
            with cluster.connect(number) as connection:
                connection.connect()
                served = connection.sock.getpeercert(binary_form=True)
        except OSError:
            return False
        return served == ssl.PEM_cert_to_DER_cert(Path("server.crt").read_text())

    past = f"{EVENTS}?resourceVersionMatch=Exact&resourceVersion={marker['resourceVersion']}"
    wait("the Event has expired", lambda: status(f"{EVENTS}/{marker['name']}") == 404)
    wait("history is compacted", lambda: status(past) == 410)
    wait("the new certificate is served", serves_new_certificate)
    cluster.require(number, "GET", "/api", token=token)


def run_round(cluster, load, name, fault, victim):
    body = {**event(name), "metadata": {"generateName": "marker-"}}
    marker = cluster.require(1, "POST", EVENTS, body)["metadata"]
    tokens = "/api/v1/namespaces/default/serviceaccounts/default/token"
    token = cluster.require(victim, "POST", tokens, {"spec": {"expirationSeconds": 600}})
    cluster.issue_certificates()
    writes = load.writes
    fault(cluster, victim)
    for number in SERVERS:
        cluster.wait_until_ready(number)
        load.verify(number)
        check_server(cluster, number, marker, token["status"]["token"])
    check_controllers(cluster, name)
    wait("writes go on", lambda: load.writes > writes + 20)
    for daemon in cluster.daemons():
        assert daemon.process.poll() is None, f"{daemon.name} has exited"


def sample(cluster):
    usage = {}
    for daemon in [cluster.servers[1], *cluster.controllers]:
        usage[daemon.name, "memory MiB"] = daemon.proc("status", "RssAnon") // 1024
        usage[daemon.name, "descriptors"] = len(os.listdir(f"/proc/{daemon.process.pid}/fd"))
    for number, daemon in cluster.servers.items():
        # The Raft log grows to its limit of segments, which may take the whole run.
        segments = len(list(Path(f"store-{number}/raft").glob("*.log")))
        assert segments <= 9, f"{daemon.name} keeps {segments} log segments"
        du = ["du", "-sm", "--exclude=raft", f"store-{number}"]
        size = subprocess.run(du, capture_output=True, check=False).stdout
        usage[daemon.name, "disk MiB"] = int(size.split()[0])
    return usage


def growing(samples):
    """Prints the median of each quarter of the run, and returns what grew in the last."""
    found = []
    count = len(samples)
    quarters = [samples[count * index // 4 : count * (index + 1) // 4] for index in range(4)]
    medians = {
        key: [statistics.median(one[key] for one in part) for part in quarters] for key in sorted(samples[0])
    }
    # By program, because a standby grows to its peers' size when it first leads.
    earlier = {}
    for (daemon, measure), values in medians.items():
        earlier.setdefault((daemon.rpartition("-")[0], measure), []).extend(values[:3])
    for (daemon, measure), values in medians.items():
        print(f"{daemon:27}{measure:12}", *(f"{value:6.0f}" for value in values))
        if values[3] > max(earlier[daemon.rpartition("-")[0], measure]) * 1.1 + SLACK[measure]:
            found.append(f"{daemon} {measure}")
    return found


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, nargs="?", default=DEFAULT_PROGRAMS)
    parser.add_argument("--minutes", type=float, default=30, help="every fault runs at least once")
    parser.add_argument("--seed", type=int, default=1)
    arguments = parser.parse_args()
    isolate()
    random.seed(arguments.seed)
    faults = [partition, pause_one, kill_one, pause_all, kill_majority]
    with Cluster(arguments.programs) as cluster:
        for number in SERVERS:
            cluster.start_server(number, "--history=10", "--event-ttl=10s")
            cluster.start_controllers(number)
        check_controllers(cluster, "first")
        load, samples, started = Load(cluster), [], time.monotonic()
        load.start()
        while (elapsed := time.monotonic() - started) < arguments.minutes * 60 or len(samples) < len(faults):
            fault, victim = faults[len(samples) % len(faults)], random.choice(SERVERS)
            print(f"{elapsed:5.0f} s, {load.writes} writes: {fault.__name__} ({victim})")
            run_round(cluster, load, f"round-{len(samples)}", fault, victim)
            samples.append(sample(cluster))
        print(f"{len(samples)} rounds, {load.writes} acknowledged writes, none lost")
        grown = growing(samples)
    assert arguments.minutes < 30 or not grown, f"still growing: {grown}"


if __name__ == "__main__":
    main()
