"""Debian 13 virtual machines."""

import functools
import re
import subprocess
from dataclasses import dataclass
from pathlib import Path

from . import commands
from .commands import Daemon, Failure, run
from .lan import MTU, Lan
from .programs import ROOT

# An emulated guest is slow, and unreachable at times.
wait = functools.partial(commands.wait, seconds=400, interval=2, tolerate=(Failure, OSError))


@dataclass(frozen=True)
class Image:
    """The disk image and the kernel of one Debian architecture."""

    architecture: str
    cache: Path
    emulator: str
    console: str

    def prepare(self) -> None:
        """Builds the image in its cache, once. It needs the network."""
        subprocess.run([ROOT / "tests/harness/prepare-guest", self.cache, self.architecture], check=True)

    def machine(self) -> str:
        if self.architecture == "arm64":
            return "-machine virt -accel tcg,tb-size=1024 -cpu cortex-a72 -smp 1"
        if Path("/dev/kvm").exists() and re.search(r"\b(vmx|svm)\b", Path("/proc/cpuinfo").read_text()):
            return "-accel kvm -cpu host -smp 2"
        return "-accel tcg,tb-size=1024 -cpu Westmere -smp 1"

    def qemu(self, console: Path, disk: str, media: Path, kernel: str, devices: str = "") -> list[str]:
        options = f"""{self.machine()} -m 2048 -nodefaults -display none -no-reboot -serial file:{console}
            -kernel {self.cache}/vmlinuz -initrd {self.cache}/initrd.cpio -device virtio-rng-pci
            -drive file={disk},format=raw,if=virtio -drive file={media},format=raw,if=virtio,readonly=on {devices}"""
        # Address space randomisation defeats the emulator's cache of translated code.
        common = "root=/dev/vda rw quiet mitigations=off norandmaps nokaslr init_on_alloc=0 no_timer_check"
        return [self.emulator, *options.split(), "-append", f"console={self.console} {common} {kernel}"]


AMD64 = Image("amd64", Path("/var/cache/corten/guest-trixie-1"), "qemu-system-x86_64", "ttyS0")
ARM64 = Image("arm64", Path("/var/cache/corten/guest-trixie-arm64-1"), "qemu-system-aarch64", "ttyAMA0")


def make_media(directory: Path) -> Path:
    """A disk image with the files of a directory."""
    run("mke2fs", "-q", "-t", "ext4", "-d", directory, image := directory.with_suffix(".raw"), "1G")
    return image


def run_in_new_guest(directory: Path, script: str) -> str:
    """Boots a guest without a network and with that directory at /mnt, runs the script, and returns the console."""
    (directory / "run").write_text(script)
    kernel = (
        "systemd.mask=apparmor.service systemd.run_success_action=poweroff-force "
        "systemd.run_failure_action=poweroff-force "
        "systemd.run=\"/bin/sh -c 'mount -o ro /dev/vdb /mnt && sh /mnt/run > /dev/ttyS0 2>&1'\""
    )
    console = directory.with_suffix(".console")
    run(*AMD64.qemu(console, f"{AMD64.cache}/disk.raw,snapshot=on", make_media(directory), kernel))
    return console.read_text(errors="replace")


class Guest:
    """A guest on the LAN, with a disk of its own."""

    def __init__(self, number: int, lan: Lan, media: Path, image: Image) -> None:
        """`media` is a disk image with the files to install; `mount_media` shows it at /mnt."""
        self.name, self.mac = f"host{number}", f"52:54:00:00:00:{number:02x}"
        self.lan, self.media, self.image = lan, media, image
        self.files = lan.work / self.name
        self.connections = 0
        run("cp", "--sparse=always", image.cache / "disk.raw", f"{self.files}.raw")
        run(f"ip tuntap add {self.name} mode tap && ip link set {self.name} mtu {MTU} master lan up")
        self.lease(f"10.77.0.{10 + number}")

    def lease(self, address: str) -> None:
        self.address = address
        self.lan.lease(self.mac, address)

    def boot(self) -> None:
        network = f"""-netdev tap,id=n,ifname={self.name},script=no,downscript=no
            -device virtio-net-pci,netdev=n,mac={self.mac}"""
        console, kernel = self.files.with_suffix(".console"), f"systemd.hostname={self.name}"
        command = self.image.qemu(console, f"{self.files}.raw", self.media, kernel, network)
        self.qemu = Daemon(self.files.with_suffix(".log"), *command)
        self.connections += 1
        wait(f"{self.name} answers SSH", lambda: self.qemu.has_exited() or self.run("echo up", timeout=60))
        assert self.is_running(), self.qemu.output()
        state = self.run("systemctl is-system-running --wait || systemctl --failed", timeout=300)
        assert state == "running", state

    def shut_down(self) -> None:
        self.run("systemd-run --quiet --on-active=1 --timer-property=AccuracySec=1 systemctl poweroff")
        self.qemu.process.wait(timeout=300)

    def cut_power(self) -> None:
        self.qemu.kill()

    def is_running(self) -> bool:
        return self.connections > 0 and self.qemu.process.poll() is None

    def mount_media(self) -> None:
        self.run("mountpoint -q /mnt || mount -o ro /dev/vdb /mnt")

    def run(self, script: str, stdin: bytes = b"", timeout: float = 900) -> str:
        options = (
            "StrictHostKeyChecking=no UserKnownHostsFile=/dev/null LogLevel=ERROR BatchMode=yes ConnectTimeout=30 "
            f"ControlMaster=auto ControlPersist=yes ControlPath={self.files}-{self.connections}-%h"
        )
        ssh = ["ssh", "-F/dev/null", f"-i{self.image.cache}/key", *(f"-o{option}" for option in options.split())]
        environment = "export PATH=/usr/local/bin:/usr/sbin:/usr/bin; set -e; "
        return run(*ssh, f"root@{self.address}", environment + script, stdin=stdin, timeout=timeout).strip()
