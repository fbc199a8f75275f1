"""A kubelet, Corten's or the stock one, with a containerd of its own. `connected.py` adds an API server."""

import itertools
import json
import os
import subprocess
import time
import unittest
from pathlib import Path

import images

WORK = Path("/run/test")
ADDRESS = "192.0.2.1"
IS_STOCK = os.environ.get("KUBELET") == "stock"
NUMBERS = itertools.count(1)
IDLE = "trap exit TERM; sleep 1000 & wait"
CONTAINERD = """version = 2
root = "{path}/lib"
state = "{path}/run"
imports = ["{path}/conf.d/*.toml"]
disabled_plugins = {disabled}
[grpc]
address = "{path}/containerd.sock"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "test.local/pause:1"
restrict_oom_score_adj = {restrict}
cni = {{ bin_dir = "/usr/lib/cni", conf_dir = "{path}/cni" }}
registry = {{ config_path = "{path}/certs.d" }}
{extra}
"""


def run(*command):
    result = subprocess.run([*map(str, command)], capture_output=True, text=True, timeout=180, check=False)
    assert result.returncode == 0, f"{command}: {result.stderr}"
    return result.stdout


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def container(script=None, image="busybox", **fields):
    command = {"command": ["sh", "-c", script]} if script else {}
    return {"name": "main", "image": image if ":" in image else f"test.local/{image}:1", **command, **fields}


def log_text(records):
    """The output in a log of the CRI format."""
    entries = [line.split(" ", 3) for line in records.split("\n")[:-1]]
    return "".join(text + "\n" * (tag == "F") for _, _, tag, text in entries).replace("\r", "")


class Node:
    poll_interval = 0.05

    def __init__(self, is_stock=False, extra_images=None, config="", environment=None):
        self.number, self.is_stock, self.processes = next(NUMBERS), is_stock, []
        self.daemons = {}
        self.path = WORK / f"node{self.number}"
        self.cgroup = f"{os.environ['CGROUP_ROOT']}-{self.number}"
        self.environment = os.environ | (environment or {})
        for name in ["manifests", "archives", "logs", "certs.d"]:
            (self.path / name).mkdir(parents=True)
        unittest.addModuleCleanup(self.stop)
        self.start_containerd(config)
        base = {"busybox": ([images.busybox()], {}), "pause": ([images.busybox()], {"Cmd": ["/bin/sleep", "9999"]})}
        (self.path / "archives/all.tar").write_bytes(images.archive(base | (extra_images or {})))
        self.start_kubelet()

    def spawn(self, name, *command):
        with open(self.path / f"{name}.log", "a") as log:
            self.daemons[name] = subprocess.Popen(command, stdout=log, stderr=log, env=self.environment)
        self.processes.append(self.daemons[name])

    def kill(self, name):
        process = self.daemons[name]
        self.processes.remove(process)
        process.kill()
        process.wait()

    def restart(self, name):
        """Starts a killed daemon again."""
        boots = self.daemon_log(name).count("successfully booted")
        self.spawn(name, *self.daemons[name].args)
        if name == "containerd":
            self.until("containerd", lambda: self.daemon_log(name).count("successfully booted") > boots)

    def start_containerd(self, extra):
        disabled = ["internal.v1.opt", "nri.v1.nri"]
        disabled += [] if self.is_stock else ["grpc.v1.cri", "cri.v1.images", "cri.v1.runtime"]
        disabled = json.dumps([f"io.containerd.{name}" for name in disabled])
        restrict = json.dumps("sys_resource" not in run("setpriv", "--dump"))
        text = CONTAINERD.format(path=self.path, disabled=disabled, restrict=restrict, extra=extra)
        write(self.path / "config.toml", text)
        if self.is_stock:
            ipam = {"type": "host-local", "subnet": f"10.88.{self.number}.0/24"}
            bridge = {"type": "bridge", "bridge": f"cni{self.number}", "isGateway": True, "ipam": ipam}
            write(self.path / "cni/10.conflist", json.dumps({"cniVersion": "1.0.0", "name": "n", "plugins": [bridge]}))
        self.spawn("containerd", "containerd", "--config", self.path / "config.toml")
        self.until("containerd", lambda: "successfully booted" in self.daemon_log("containerd"))

    def start_kubelet(self, *extra):
        path = self.path
        flags = [f"--root-dir={path}/kubelet", f"--pod-manifest-path={path}/manifests", f"--node-ip={ADDRESS}"]
        flags += [f"--container-runtime-endpoint=unix://{path}/containerd.sock", f"--cgroup-root=/{self.cgroup}"]
        flags += ["--cluster-dns=10.96.0.10", "--cluster-domain=cluster.local", *extra]
        if self.is_stock:
            self.start_stock_kubelet(flags)
            return
        flags += [f"--state-dir={path}/state", f"--pod-logs-dir={path}/logs", f"--image-archives={path}/archives"]
        flags += [f"--cni-conf-dir={path}/cni", f"--cni-cache-dir={path}/cni-cache", f"--cni-bridge=cni{self.number}"]
        flags += [f"--pod-cidr=10.88.{self.number}.0/24", f"--containerd-config={path}/config.toml"]
        flags += [f"--registry-config-dir={path}/certs.d"]
        self.spawn("kubelet", f"{os.environ['CORTEN_BIN']}/kubelet", *flags)

    def start_stock_kubelet(self, flags, **settings):
        self.ctr("images", "import", self.path / "archives/all.tar")
        cgroups = Path("/sys/fs/cgroup")
        for hierarchy in [cgroups] if (cgroups / "cgroup.controllers").exists() else cgroups.iterdir():
            (hierarchy / self.cgroup).mkdir(exist_ok=True)
        config = {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "authentication": {"webhook": {"enabled": False}},
            "authorization": {"mode": "AlwaysAllow"},
            "enableServer": False,
            "healthzPort": 0,
            "failSwapOn": False,
            "makeIPTablesUtilChains": False,
            "registryPullQPS": 0,
            "podLogsDir": f"{self.path}/logs",
            # Tolerates a missing /dev/kmsg.
            "featureGates": {"KubeletInUserNamespace": True},
        }
        write(self.path / "kubelet.json", json.dumps(config | settings))
        # It would change these sysctls for the whole host, so it gets a plain file in their place.
        write(self.path / "sysctl", "0")
        script = f"""set -e; mount --make-private /proc; cd /proc/sys
            for name in vm/overcommit_memory vm/panic_on_oom kernel/panic* kernel/keys/root_*; do
                mount --bind {self.path}/sysctl $name
            done; exec "$@"
        """
        kubelet = [f"{os.environ['STOCK_BIN']}/kubelet", f"--config={self.path}/kubelet.json", *flags]
        self.spawn("kubelet", "unshare", "--mount", "--propagation=unchanged", "sh", "-c", script, "-", *kubelet)

    def stop(self, keep=0):
        while len(self.processes) > keep:
            process = self.processes.pop()
            process.kill()
            process.wait()

    def daemon_log(self, name="kubelet"):
        path = self.path / f"{name}.log"
        return path.read_text() if path.exists() else ""

    def until(self, what, check):
        deadline = time.monotonic() + int(os.environ.get("TIMEOUT", "120"))
        while not (result := check()):
            has_exited = any(process.poll() is not None and process in self.processes for process in self.processes)
            if time.monotonic() > deadline or has_exited:
                logs = self.daemon_log("containerd")[-600:] + self.daemon_log()[-2000:]
                raise AssertionError(f"gave up waiting for {what} on {self.path.name}\n{logs}")
            time.sleep(self.poll_interval)
        return result

    def ctr(self, *arguments):
        return run("ctr", "--address", self.path / "containerd.sock", "--namespace", "k8s.io", *arguments)

    def create(self, name, *containers, annotations=None, **spec):
        metadata = {"name": name, "uid": f"uid-{name}", "annotations": annotations or {}}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": containers, **spec}}
        write(self.path / "pod.json", json.dumps(pod))
        (self.path / "pod.json").rename(self.path / f"manifests/{name}.json")

    def log_path(self, name, container="main", attempt=0):
        return next(self.path.glob(f"logs/default_{name}-node_*/{container}/{attempt}.log"), None)

    def output(self, name, expected="done", **which):
        """A container's output, once it contains the expected text."""
        path = self.until(f"the log of {name}", lambda: self.log_path(name, **which))
        with open(path, newline="") as log:
            return self.read_until(log, expected)

    def read_until(self, log, expected):
        def read():
            log.seek(0)
            return log_text(log.read())

        try:
            self.until(f"{expected!r} in {log.name}", lambda: expected in read())
        except AssertionError as error:
            raise AssertionError(f"{error}\noutput: {read()[-1500:]}") from None
        return read()

    def delete(self, name):
        """Removes a Pod, and returns its log, which stays readable."""
        log = self.log_path(name).open(newline="")
        (self.path / f"manifests/{name}.json").unlink()
        return log

    def wait_removed(self, name):
        directory = self.path / f"kubelet/pods/uid-{name}"
        self.until(f"the removal of {name}", lambda: not directory.exists())

    def container_id(self, name):
        labels = f'labels."io.kubernetes.pod.name"=={name}-node,labels."io.kubernetes.container.name"==main'
        return self.ctr("containers", "list", "--quiet", labels).split()[0]

    def spec(self, name):
        return json.loads(self.ctr("containers", "info", "--spec", self.container_id(name)))
