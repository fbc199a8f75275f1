"""Installs the .deb on stock Debian 13 guests and runs PostgreSQL, Redis and nginx on them."""

import argparse
import importlib
import os
import shutil
import subprocess
import sys
import tempfile
import traceback
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from cluster import Cluster
from harness import guest
from harness.commands import Failure, run
from harness.isolation import RUN_NAME, isolate
from harness.lan import Lan
from harness.programs import ROOT, TARGET
from harness.results import Results


def parse_arguments():
    parser = argparse.ArgumentParser(prog="tests/hosts", description=__doc__)
    parser.add_argument("--deb", type=Path, help="the package; built by deploy/package if not given")
    parser.add_argument(
        "--upgrade-from", type=Path, metavar="DIR", help="test the upgrade from release 0.1's programs instead"
    )
    parser.add_argument("--worker", action="store_true", help="test a worker's offline boot and churn instead")
    parser.add_argument("--arm64", action="store_true", help="test the arm64 package with the example instead")
    parser.add_argument("--debug", action="store_true", help="after a failure, keep the guests and offer to go on")
    return parser.parse_args()


def make_media(work, arguments, image):
    deb = arguments.deb or max(TARGET.glob(f"package/corten_*_{image.architecture}.deb"), key=os.path.getmtime)
    (work / "media/previous").mkdir(parents=True)
    shutil.copy(deb, work / "media/corten.deb")
    shutil.copy(ROOT / "deploy/make-image", work / "media")
    run("dpkg-deb", "--extract", deb, work / "package")
    if arguments.upgrade_from:
        shutil.copytree("/usr/lib/cni", work / "media/cni")
        for program in (work / "package/usr/lib/corten").iterdir():
            run("strip", "-o", work / "media/previous" / program.name, arguments.upgrade_from / program.name)
    return guest.make_media(work / "media")


def show_state(cluster):
    try:
        for host in filter(guest.Guest.is_running, (cluster.first, cluster.second)):
            print(host.run("journalctl --boot --lines=40 --unit='kube*'", timeout=60))
        print(cluster.kubectl("get nodes,pods -o wide"))
        print(cluster.kubectl("events --types=Warning"))
    except Failure as error:
        print(error)


def run_step(results, step, cluster, debug):
    try:
        results.step(step, cluster)
    except Exception:
        show_state(cluster)
        print(f"FAILED {step.__name__}")
        if not debug:
            raise
        traceback.print_exc()
        results.count(0, 1)
        if input(f"Files are in {cluster.first.lan.work}. [r]eload and retry the step, or go on? ") == "r":
            run_step(results, getattr(importlib.reload(sys.modules[step.__module__]), step.__name__), cluster, debug)


def main():
    arguments = parse_arguments()
    image = guest.ARM64 if arguments.arm64 else guest.AMD64
    if not RUN_NAME:
        image.prepare()
        if not arguments.deb:
            target = ["--target", "aarch64-unknown-linux-gnu"] if arguments.arm64 else []
            subprocess.run([ROOT / "deploy/package", *target, "deb"], check=True)
    isolate(temporary="/var/tmp")
    chosen = {"arm64": arguments.arm64, "upgrade": arguments.upgrade_from, "worker": arguments.worker}
    scenario = next((name for name, is_chosen in chosen.items() if is_chosen), "install")
    with Results() as results:
        work = Path(tempfile.gettempdir())
        media, lan = make_media(work, arguments, image), Lan(work, image.cache / "applications.tar")
        guests = [guest.Guest(number, lan, media, image) for number in (1, 2)]
        # kubectl runs outside, since each start of a program takes seconds under emulation.
        emulator = ["qemu-aarch64"] if arguments.arm64 else []
        cluster = Cluster(*guests, *emulator, work / "package/usr/lib/corten/kubectl")
        for step in importlib.import_module(scenario).STEPS:
            run_step(results, step, cluster, arguments.debug)


if __name__ == "__main__":
    main()
