"""A Debian 13 virtual machine on the LAN."""

import re
import subprocess
from pathlib import Path

from commands import run, wait
from lan import MTU


def accelerator():
    if Path("/dev/kvm").exists() and re.search(r"\b(vmx|svm)\b", Path("/proc/cpuinfo").read_text()):
        return "-accel kvm -cpu host -smp 2"
    return "-accel tcg,tb-size=1024 -cpu Westmere -smp 1"


class Guest:
    def __init__(self, number, lan, cache, media):
        """`media` is a disk image with the files to install; `mount_media` shows it at /mnt."""
        self.name, self.mac = f"host{number}", f"52:54:00:00:00:{number:02x}"
        self.lan, self.cache, self.media = lan, cache, media
        self.files = lan.work / self.name
        self.process = None
        self.connections = 0
        run(["cp", "--sparse=always", cache / "disk.raw", f"{self.files}.raw"])
        run(f"ip tuntap add {self.name} mode tap && ip link set {self.name} mtu {MTU} master lan up")
        self.lease(f"10.77.0.{10 + number}")

    def lease(self, address):
        self.address = address
        self.lan.lease(self.mac, address)

    def boot(self):
        # Address space randomisation defeats the emulator's cache of translated code.
        kernel = (
            f"root=/dev/vda rw console=ttyS0 quiet systemd.hostname={self.name} "
            "mitigations=off norandmaps nokaslr init_on_alloc=0 no_timer_check"
        )
        options = (
            f"{accelerator()} -m 2048 -nodefaults -display none -no-reboot -serial file:{self.files}.console "
            f"-kernel {self.cache}/vmlinuz -initrd {self.cache}/initrd.cpio -device virtio-rng-pci "
            f"-drive file={self.files}.raw,format=raw,if=virtio "
            f"-drive file={self.media},format=raw,if=virtio,readonly=on "
            f"-netdev tap,id=n,ifname={self.name},script=no,downscript=no "
            f"-device virtio-net-pci,netdev=n,mac={self.mac}"
        )
        command = ["qemu-system-x86_64", *options.split(), "-append", kernel]
        self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL)
        self.connections += 1
        wait(f"{self.name} answers SSH", lambda: self.run("echo up", timeout=60))
        state = self.run("systemctl is-system-running --wait || systemctl --failed", timeout=300)
        assert state == "running", state

    def shut_down(self):
        self.run("systemd-run --quiet --on-active=1 --timer-property=AccuracySec=1 systemctl poweroff")
        self.process.wait(timeout=300)

    def cut_power(self):
        self.process.kill()
        self.process.wait()

    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def mount_media(self):
        self.run("mountpoint -q /mnt || mount -o ro /dev/vdb /mnt")

    def run(self, script, stdin=b"", timeout=900):
        options = (
            "StrictHostKeyChecking=no UserKnownHostsFile=/dev/null LogLevel=ERROR BatchMode=yes ConnectTimeout=30 "
            f"ControlMaster=auto ControlPersist=yes ControlPath={self.files}-{self.connections}-%h"
        )
        ssh = ["ssh", "-F/dev/null", f"-i{self.cache}/key", *(f"-o{option}" for option in options.split())]
        environment = "export PATH=/usr/local/bin:/usr/sbin:/usr/bin; set -e; "
        return run([*ssh, f"root@{self.address}", environment + script], stdin, timeout)
