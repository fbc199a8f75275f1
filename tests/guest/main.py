"""Installs the .deb on stock Debian 13 guests and runs PostgreSQL, Redis and nginx on them."""

import argparse
import importlib
import os
import shutil
import subprocess
import sys
import tempfile
import time
import traceback
from pathlib import Path

from cluster import Cluster
from commands import Failure, run
from guest import Guest
from lan import Lan


def parse_arguments():
    parser = argparse.ArgumentParser(prog="tests/hosts", description=__doc__)
    parser.add_argument("--deb", type=Path, help="the package; built by deploy/package if not given")
    parser.add_argument(
        "--upgrade-from", type=Path, metavar="DIR", help="test the upgrade from release 0.1's programs instead"
    )
    parser.add_argument("--worker", action="store_true", help="test a worker's offline boot and churn instead")
    parser.add_argument("--debug", action="store_true", help="after a failure, keep the guests and offer to go on")
    return parser.parse_args()


def make_media(work, arguments):
    target = Path(os.environ.get("CARGO_TARGET_DIR", Path(__file__).parents[2] / "target"))
    deb = arguments.deb or max(target.glob("package/corten_*_amd64.deb"), key=os.path.getmtime)
    (work / "media/previous").mkdir(parents=True)
    shutil.copy(deb, work / "media/corten.deb")
    run(["dpkg-deb", "--extract", deb, work / "package"])
    if arguments.upgrade_from:
        for program in (work / "package/usr/lib/corten").iterdir():
            run(["strip", "-o", work / "media/previous" / program.name, arguments.upgrade_from / program.name])
    run(["mke2fs", "-q", "-t", "ext4", "-d", work / "media", work / "media.raw", "1G"])
    return work / "media.raw"


def show_state(cluster):
    try:
        for guest in filter(Guest.is_running, (cluster.first, cluster.second)):
            print(guest.run("journalctl --boot --lines=40 --unit='kube*'", timeout=60))
        print(cluster.kubectl("get nodes,pods -o wide"))
        print(cluster.kubectl("events --types=Warning"))
    except (Failure, subprocess.TimeoutExpired) as error:
        print(error)


def run_step(step, cluster, debug):
    started = time.monotonic()
    try:
        step(cluster)
    except Exception:  # noqa: BLE001 - whatever fails, the guests' state is wanted
        traceback.print_exc()
        show_state(cluster)
        print(f"== {step.__name__}: FAILED")
        if not debug:
            sys.exit(1)
        if input(f"Files are in {cluster.first.lan.work}. [r]eload and retry the step, or go on? ") == "r":
            run_step(getattr(importlib.reload(sys.modules[step.__module__]), step.__name__), cluster, debug)
        return False
    print(f"== {step.__name__}: ok ({time.monotonic() - started:.0f} s)")
    return True


def main():
    arguments, cache = parse_arguments(), Path(os.environ["GUEST_CACHE"])
    scenario = "upgrade" if arguments.upgrade_from else "worker" if arguments.worker else "install"
    steps = importlib.import_module(scenario).STEPS
    with tempfile.TemporaryDirectory(prefix="corten-hosts-", dir="/var/tmp") as directory:
        work = Path(directory)
        media, lan = make_media(work, arguments), Lan(work, cache)
        guests = [Guest(number, lan, cache, media) for number in (1, 2)]
        # kubectl runs outside, since each start of a program takes seconds under emulation.
        cluster = Cluster(*guests, work / "package/usr/lib/corten/kubectl")
        passed = sum(run_step(step, cluster, arguments.debug) for step in steps)
    print(f"{passed} passed, {len(steps) - passed} failed")
    return passed != len(steps)


if __name__ == "__main__":
    sys.exit(main())
