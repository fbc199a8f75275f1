"""Prerequisites of suites. Each is a shell command that checks it, and installs it where it can."""

import os
import subprocess
from dataclasses import dataclass

from .paths import ROOT


@dataclass(frozen=True)
class Need:
    name: str
    command: str
    remedy: str = ""
    # The command prints a directory for the suite's PATH.
    extends_path: bool = False
    # Needs that the command itself has.
    after: tuple["Need", ...] = ()


@dataclass(frozen=True)
class Provision:
    """The outcome of one or more needs: why they are unmet, or the directories for PATH."""

    problem: str = ""
    path: tuple[str, ...] = ()


class Provider:
    """Runs each need's command at most once."""

    def __init__(self) -> None:
        self.known: dict[Need, Provision] = {}

    def provide(self, needs: tuple[Need, ...]) -> Provision:
        """Stops at the first unmet need, so that nothing more is installed for a suite that cannot run."""
        path: tuple[str, ...] = ()
        for need in needs:
            if need not in self.known:
                self.known[need] = self.attempt(need)
            if self.known[need].problem:
                return self.known[need]
            path += self.known[need].path
        return Provision(path=path)

    def attempt(self, need: Need) -> Provision:
        earlier = self.provide(need.after)
        if earlier.problem:
            return earlier
        print(f"checking {need.name}", flush=True)
        done = subprocess.run(
            ["bash", "-c", need.command],
            cwd=ROOT,
            env={**os.environ, "PATH": os.pathsep.join([*earlier.path, os.environ["PATH"]])},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            check=False,
        )
        if done.returncode != 0:
            lines = [f"needs {need.name}", *done.stderr.splitlines()[-5:], need.remedy]
            return Provision("\n".join(filter(None, lines)))
        return Provision(path=earlier.path + (tuple(done.stdout.splitlines()[-1:]) if need.extends_path else ()))


def packages(group: str) -> Need:
    return Need(f"the system packages '{group}'", f"deploy/install-packages {group}")


def tool(name: str, *after: Need) -> Need:
    return Need(f"the tool {name}", f"tests/harness/tool {name}", extends_path=True, after=after)


def given(variable: str, meaning: str) -> Need:
    return Need(f"${variable}", f'test -e "${variable}"', f"set {variable} to {meaning}")


def program(name: str) -> Need:
    return Need(name, f"command -v {name}", f"put {name} on PATH")


def rust_target(triple: str) -> Need:
    return Need(f"Rust's standard library for {triple}", f"rustup target add {triple}")


ROOT_USER = Need("root", '[ "$(id -u)" = 0 ]', "run tests/run as root")
NAMESPACES = Need(
    "namespaces",
    "unshare --mount --net --pid --fork --mount-proc true",
    "use a host, a virtual machine or a privileged container",
    after=(ROOT_USER, packages("runtime")),
)
USER_NAMESPACES = Need(
    "user namespaces",
    "unshare --map-root-user --net ip link set lo up",
    "run tests/run as root, with iproute2 installed",
    after=(packages("clusters"),),
)
CONTAINERS = Need(
    "writable cgroups and overlayfs",
    "grep -qE ' cgroup2? rw' /proc/mounts && { grep -qw overlay /proc/filesystems || modprobe overlay; }",
    NAMESPACES.remedy,
    after=(NAMESPACES, packages("clusters")),
)
LOOP_DEVICES = Need(
    "loop devices", 'test -b "$(losetup --find)"', NAMESPACES.remedy, after=(NAMESPACES, packages("clusters"))
)

RUST = Need(
    "Rust",
    "cargo fmt --version && cargo clippy --version",
    "install it from https://rustup.rs, and put cargo on PATH (sudo resets PATH)",
)
COMPILER = Need(
    "the system packages 'compiler' and the crates",
    # Where there is no dpkg, the build reports a missing library itself.
    "{ ! command -v dpkg-query || deploy/install-packages compiler; } && cargo fetch --locked --quiet",
    after=(RUST,),
)
PIP = packages("python")
NODE = Need(
    "Node.js 20.19 or later, with npm",
    """
    recent() { printf 'v20.19\n%s\n' "$(node --version)" | sort --check=quiet --version-sort && type npm; } &> /dev/null
    recent || tests/harness/tool nodejs || { deploy/install-packages nodejs >&2 && recent; }
    """,
    "install it or micromamba (https://mamba.readthedocs.io)",
    extends_path=True,
)
CONSOLE_PACKAGES = Need("the console's npm packages", "set -e; . tests/console/environment", after=(NODE,))
CLIENT_PACKAGES = Need(
    "the pip and npm packages of tests/compat",
    # The tests install them on first use. This fills the caches of pip and npm, and fails before anything is compiled.
    """
    set -e
    [ ! -e "${CARGO_TARGET_DIR:-target}/tmp/node.installed" ] || exit 0
    work=$(mktemp -d) && trap 'rm -rf "$work"' EXIT
    for list in tests/compat/*/requirements.txt; do
      python3 -m pip download --quiet --disable-pip-version-check --no-deps --dest "$work" --requirement "$list"
    done
    cp tests/compat/node/package*.json "$work"
    cd "$work" && npm ci --no-audit --no-fund --ignore-scripts --loglevel=error
    """,
    after=(PIP, NODE),
)
CHROMIUM = Need(
    "Chromium",
    'test -x "$CHROMIUM" || deploy/install-packages chromium',
    "set CHROMIUM to a Chromium or Chrome that is not a snap",
)
