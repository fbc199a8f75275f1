#!/usr/bin/env python3
"""Measures the memory, CPU time and wake-ups of an idle cluster with one node, and the memory of each further Pod.

The cluster is one of `kubeadm dev`, reduced to the processes of a host after `kubeadm init`.
"""

import argparse
import contextlib
import json
import os
import re
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter, defaultdict
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness import images
from harness.commands import prepend_path, run, say, wait
from harness.dev_cluster import DevCluster
from harness.isolation import isolate, processes
from harness.programs import add_programs
from harness.results import Results

NODE = "node1"
IMAGE = "localhost/idle:1"
CONTROL_PLANE = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
NODE_DAEMONS = ("kubelet", "kube-proxy", "kube-dns")
DAEMONS = (*CONTROL_PLANE, *NODE_DAEMONS, "kubeadm", "containerd")
POD_PROCESSES = ("containerd-shim-runc-v2", "kubelet-logger", "pause")

# Sums by program. A key is a column, or a thread's name after "thread ".
Usage = dict[str, Counter[str]]


def numbers(path: Path) -> dict[str, int]:
    return {name: int(value) for name, value in re.findall(r"^(\w+):\s+(\d+)", path.read_text(), re.MULTILINE)}


def sample() -> Usage:
    """Memory in KiB, CPU time in nanoseconds including that of ended children, and wake-ups."""
    usage: Usage = defaultdict(Counter)
    for pid, program, _ in processes():
        if program not in DAEMONS + POD_PROCESSES:
            continue
        own, directory = usage[program], Path(f"/proc/{pid}")
        memory = numbers(directory / "smaps_rollup")
        own.update(pss=memory["Pss"], anonymous=memory["Pss_Anon"], file=memory["Pss"] - memory["Pss_Anon"])
        children = sum(map(int, (directory / "stat").read_text().rpartition(")")[2].split()[13:15]))
        # The clock ID is that of clock_getcpuclockid(3).
        own["cpu"] += time.clock_gettime_ns(~pid << 3 | 2) + children * 10**9 // os.sysconf("SC_CLK_TCK")
        for task in (directory / "task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                name = (task / "comm").read_text().strip()
                own[f"thread {task.name} {name}"] = numbers(task / "status")["voluntary_ctxt_switches"]
                own["threads"] += 1
    return usage


def private_copy(programs: Path) -> Path:
    """PSS divides a page among all processes that map it, so no other cluster may run the same files."""
    directory = Path(tempfile.mkdtemp())
    files = [path for path in programs.glob("kube*") if not path.suffix]
    run("cp", "--dereference", "--preserve=links,mode", *files, directory)
    for name in ("containerd", "containerd-shim-runc-v2"):
        shutil.copy(shutil.which(name) or name, directory)
    prepend_path(directory)
    return directory


def set_pause_threshold(directory: Path, threshold: float) -> None:
    """Wraps the private containerd, to add the setting to the configuration that `kubeadm dev` writes."""
    wrapper, program = directory / "containerd", directory / "wrapped/containerd"
    program.parent.mkdir()
    wrapper.rename(program)
    setting = f'[plugins."io.containerd.gc.v1.scheduler"]\npause_threshold = {threshold}'
    append = f"case $1 in --config=*) echo '{setting}' >> \"${{1#--config=}}\" ;; esac"
    wrapper.write_text(f'#!/bin/sh\n{append}\nexec "{program}" "$@"\n')
    wrapper.chmod(0o755)


def stop_duplicates() -> None:
    """The control plane of `kubeadm dev` has a kube-proxy and a kube-dns beside the node's."""
    for pid, program, command in processes():
        if program in NODE_DAEMONS and not any(f"/{NODE}/" in word for word in command):
            os.kill(pid, signal.SIGTERM)
    expected = sorted(name for name in DAEMONS if name != "kubeadm")
    wait("each daemon runs once", lambda: sorted(name for _, name, _ in processes() if name in DAEMONS) == expected)


def report_memory(title: str, usage: Usage, divisor: int) -> None:
    say(f"\n{title:<28}{'PSS':>8}{'file':>8}{'anonymous':>11}")
    total: Counter[str] = Counter()
    for own in usage.values():
        total.update(own)
    for program, own in [*sorted(usage.items()), ("total", total)]:
        say(f"{program:<28}{own['pss'] / divisor:8.2f}{own['file'] / divisor:8.2f}{own['anonymous'] / divisor:11.2f}")


def measure_activity(title: str, seconds: int) -> Usage:
    """Reports an idle period, and returns its last sample. Wake-ups of threads that end meanwhile are missed."""
    before, started = sample(), time.monotonic()
    time.sleep(seconds)
    after, elapsed = sample(), time.monotonic() - started
    say(f"\n{title:<28}{'% of a core':>12}{'wake-ups/s':>12}{'threads':>9}  most wake-ups")
    all_cpu = all_wakeups = 0.0
    for program, own in sorted(after.items()):
        change = own - before[program]
        threads: Counter[str] = Counter()
        for key, count in change.items():
            if key.startswith("thread "):
                threads[key.split(" ", 2)[2]] += count
        cpu, wakeups = change["cpu"] / elapsed / 1e7, threads.total() / elapsed
        busiest = ", ".join(f"{name} {count / elapsed:.1f}" for name, count in threads.most_common(4))
        say(f"{program:<28}{cpu:12.3f}{wakeups:12.1f}{own['threads']:9}  {busiest}")
        all_cpu, all_wakeups = all_cpu + cpu, all_wakeups + wakeups
    say(f"{'total':<28}{all_cpu:12.3f}{all_wakeups:12.1f}")
    return after


def idle_cluster(arguments: argparse.Namespace) -> None:
    time.sleep(arguments.settle)
    usage = measure_activity("Without Pods", arguments.seconds)
    assert sorted(usage) == sorted(DAEMONS), f"these run: {sorted(usage)}"
    report_memory("Without Pods, MiB", usage, 1024)


def run_pods(cluster: DevCluster, replicas: int) -> None:
    labels = {"app": "idle"}
    pod = {"containers": [{"name": "idle", "image": IMAGE}], "terminationGracePeriodSeconds": 0}
    template = {"metadata": {"labels": labels}, "spec": pod}
    spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
    deployment = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "idle"}, "spec": spec}
    cluster.kubectl("apply -f -", stdin=json.dumps(deployment))
    cluster.kubectl("rollout status deployment/idle --timeout=120s")


def further_pods(cluster: DevCluster, arguments: argparse.Namespace) -> None:
    """The first Pod pays for the program pages that all Pods share. The containers' own memory is left out."""
    run_pods(cluster, 1)
    time.sleep(arguments.settle / 2)
    first = sample()
    run_pods(cluster, 1 + arguments.pods)
    usage = measure_activity(f"With {1 + arguments.pods} new Pods", arguments.settle)
    report_memory("With one Pod, MiB", first, 1024)
    for program, own in first.items():
        usage[program].subtract(own)
    report_memory("Each further Pod, MiB", usage, 1024 * arguments.pods)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add_programs(parser)
    parser.add_argument("--settle", type=int, default=40, help="seconds to wait before a measurement")
    parser.add_argument("--seconds", type=int, default=60, help="length of the idle period")
    parser.add_argument("--pods", type=int, default=20, help="number of further Pods")
    parser.add_argument("--pause-threshold", type=float, help="this setting of containerd's garbage collector")
    arguments = parser.parse_args()
    isolate()
    programs = private_copy(arguments.programs)
    if arguments.pause_threshold:
        set_pause_threshold(programs, arguments.pause_threshold)
    cluster = DevCluster(programs)
    image = ([images.busybox()], {"Cmd": ["/bin/sleep", "86400"]})
    with Results() as results, cluster.running({IMAGE: image}, "--nodes=1", "--no-restart"):
        stop_duplicates()
        monitor = cluster.start_monitor(NODE)
        try:
            results.step(idle_cluster, arguments)
            results.step(further_pods, cluster, arguments)
            assert "error" not in monitor.output(), monitor.output()
        finally:
            monitor.terminate()


if __name__ == "__main__":
    main()
