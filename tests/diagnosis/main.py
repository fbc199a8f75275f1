"""Plants faults concurrently, checks their diagnoses, and runs the printed remedies."""

import argparse
import os
import re
import shutil
import socket
import sys
import tempfile
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import access
import checks
import images
import network
import scheduling
import storage
import workloads
from checks import eventually, shell
from fault import Fault

FAULTS = scheduling.NODE_FAULTS + workloads.FAULTS + storage.FAULTS + scheduling.FAULTS + network.FAULTS + access.FAULTS
CONCURRENT_FAULTS = 32
# Uncordoning the Node would end the blocked drain.
DRAIN_DIAGNOSED = threading.Event()


def prepare(programs: Path) -> None:
    """Wraps the kubelet, so that a fault can signal it and change its flags."""
    for program in programs.glob("kube*"):
        if program.name not in ("kubeadm", "kubelet"):
            Path(program.name).symlink_to(program)
    shutil.copy(programs / "kubeadm", "kubeadm")
    own = f'"{Path.cwd()}/kubelet.$(hostname)"'
    flags = f"$(cat {own}.flags 2>/dev/null || echo '--eviction-hard=nodefs.available<1Mi')"
    Path("kubelet").write_text(
        f'#!/bin/sh\necho $$ > {own}.pid\nexec "{programs}/kubelet" "$@" --max-pods=200 {flags}\n'
    )
    Path("kubelet").chmod(0o755)
    Path("images").mkdir()
    layers = [images.busybox(), images.tar({"www/index.html": b"ok\n"})]
    Path("images/busybox.tar").write_bytes(images.archive({"busybox": (layers, {})}))
    os.environ.update(PATH=f"{Path.cwd()}:{os.environ['PATH']}", KUBECONFIG=f"{Path.cwd()}/state/admin.conf")


def run_fault(fault: Fault, verbose: bool) -> str:
    """Returns the effect of the command that cleared the fault, or FAILED."""
    explain, output = f"k why {fault.subject} 2>&1 || true", ""
    try:
        checks.set_up(fault.name, fault.steps)
        root = eventually(checks.diagnose, fault)
        output = shell(fault.name, explain) if verbose else ""
        if fault.name == "drain":
            DRAIN_DIAGNOSED.set()
        elif fault.name == "cordoned":
            DRAIN_DIAGNOSED.wait(checks.DEADLINE)
        result = checks.repair(fault, root)
    except (AssertionError, KeyError) as error:
        result, output = "FAILED", f"{output}{error!r}\n{shell(fault.name, explain)}"
    print(f"{result:7}{fault.name}: {fault.reason}\n{output}", end="")
    return result


def run_all(faults: list[Fault], verbose: bool) -> bool:
    shell("default", "k wait node --all --for=condition=Ready --timeout=120s")
    shell("default", "k taint node -l kubernetes.io/hostname!=node1 reserved=yes:NoSchedule")
    checks.healthy_cluster()
    checks.restricted_user()
    with ThreadPoolExecutor(CONCURRENT_FAULTS) as pool:
        results = Counter(pool.map(lambda fault: run_fault(fault, verbose), faults))
    failed = results.pop("FAILED", 0)
    if not failed:
        eventually(checks.assert_no_problems)
    print("cleared by:", dict(results))
    print(f"test result: {'FAILED' if failed else 'ok'}. {results.total()} passed; {failed} failed")
    return not failed


def main() -> bool:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=lambda path: Path(path).resolve())
    parser.add_argument("--only", default=".*", metavar="REGEX", help="names of the faults; cordoned needs drain")
    parser.add_argument("--verbose", action="store_true", help="print every diagnosis")
    options = parser.parse_args()
    faults = [fault for fault in FAULTS if re.fullmatch(options.only, fault.name)]
    if not faults:
        parser.error("no fault has such a name")
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    nodes = 5 if faults[0] in scheduling.NODE_FAULTS else 2
    cluster = f"--name=why{os.getpid()} --dir=state --nodes={nodes} --port={port}"
    with tempfile.TemporaryDirectory(prefix="corten-why-") as directory:
        os.chdir(directory)
        prepare(options.programs)
        try:
            shell("", f"kubeadm dev up {cluster} --image-archives={directory}/images")
            return run_all(faults, options.verbose)
        finally:
            shell("", f"kubeadm dev down {cluster}")


sys.exit(0 if main() else 1)
