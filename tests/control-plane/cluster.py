"""Control planes as plain processes, in a network namespace with no route out."""

import contextlib
import http.client
import json
import os
import ssl
import subprocess
import sys
import tempfile
import time
from pathlib import Path

DEFAULT_PROGRAMS = Path(__file__).resolve().parents[2] / "target/release"
CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
EVENTS = "/api/v1/namespaces/default/events"
ADDRESSES = [f"10.99.{net}.{host}" for net in (0, 1) for host in (1, 2, 3)]
SUBJECTS = {
    "server": "/CN=kube-apiserver",
    "member": "/CN=kube-apiserver-store/O=corten:store-members",
    "admin": "/CN=admin/O=system:masters",
    "kube-scheduler": "/CN=system:kube-scheduler",
    "kube-controller-manager": "/CN=system:kube-controller-manager",
}


def run(command):
    subprocess.run(command.split(), check=True, capture_output=True)


def isolate():
    """Restarts the script in namespaces of its own, where its daemons end with it."""
    if os.environ.get("CORTEN_ISOLATED") != "1":
        unshare = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
        environment = {**os.environ, "CORTEN_ISOLATED": "1"}
        os.execvpe("unshare", [*unshare, sys.executable, "-u", *sys.argv], environment)
    run("ip link set lo up")
    for address in ADDRESSES:
        run(f"ip address add {address}/32 dev lo")


def wait(what, condition, seconds=120):
    """Returns how long the condition took to hold."""
    started = time.monotonic()
    while not condition():
        assert time.monotonic() - started < seconds, f"timed out waiting until {what}"
        time.sleep(0.25)
    return time.monotonic() - started


def event(name):
    about = {"kind": "Pod", "namespace": "default", "name": name}
    return {"metadata": {"name": name}, "involvedObject": about}


class Daemon:
    def __init__(self, program, number, flags):
        self.name = f"{program.name}-{number}"
        self.command = [program, *flags]
        self.start()

    def start(self, *flags):
        with open(f"{self.name}.log", "ab") as log:
            self.process = subprocess.Popen([*self.command, *flags], stdout=log, stderr=log)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def proc(self, file, field):
        """A number from /proc/PID/FILE."""
        lines = Path(f"/proc/{self.process.pid}/{file}").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith(f"{field}:"))


class Cluster:
    """Works in a temporary directory. Server N has 10.99.0.N, and 10.99.1.N for Raft."""

    def __init__(self, programs):
        self.programs = programs.resolve()
        self.servers = {}
        self.controllers = []
        self.directory = tempfile.TemporaryDirectory(prefix="corten-")
        os.chdir(self.directory.name)
        for name in ["ca", "sa", *SUBJECTS]:
            run(f"openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out {name}.key")
        run("openssl pkey -in sa.key -pubout -out sa.pub")
        run("openssl req -x509 -key ca.key -subj /CN=ca -addext keyUsage=keyCertSign -out ca.crt")
        self.issue_certificates()

    def __enter__(self):
        return self

    def __exit__(self, failure, *_):
        for daemon in self.daemons():
            daemon.kill()
            if failure:
                lines = Path(f"{daemon.name}.log").read_text().splitlines()
                print(f"== {daemon.name}", *lines[-12:], sep="\n")
        self.directory.cleanup()

    def daemons(self):
        return [*self.servers.values(), *self.controllers]

    def issue_certificates(self):
        names = ",".join(f"IP:{address}" for address in ADDRESSES)
        for name, subject in SUBJECTS.items():
            run(
                f"openssl req -x509 -CA ca.crt -CAkey ca.key -key {name}.key -subj {subject}"
                f" -addext basicConstraints=CA:FALSE -addext subjectAltName={names} -out new.crt"
            )
            os.rename("new.crt", f"{name}.crt")
        self.anonymous = ssl.create_default_context(cafile="ca.crt")
        admin = ssl.create_default_context(cafile="ca.crt")
        admin.load_cert_chain("admin.crt", "admin.key")
        self.admin = admin

    @staticmethod
    def endpoint(number):
        return f"10.99.0.{number}:{6440 + number}"

    def start_server(self, number, *flags):
        own = f"""--advertise-address=10.99.0.{number} --store-advertise-address=10.99.1.{number}
            --bind-address=0.0.0.0 --secure-port={6440 + number} --data-dir=store-{number}
            --store-member-name=server-{number} --client-ca-file=ca.crt
            --store-client-certificate=member.crt --store-client-key=member.key
            --tls-cert-file=server.crt --tls-private-key-file=server.key
            --service-account-signing-key-file=sa.key --service-account-key-file=sa.pub
            --kubelet-certificate-authority=ca.crt
            --kubelet-client-certificate=admin.crt --kubelet-client-key=admin.key""".split()
        if number > 1:
            own.append(f"--store-join={self.endpoint(1)}")
        self.servers[number] = Daemon(self.programs / "kube-apiserver", number, [*own, *flags])
        Path("servers").write_text("".join(f"https://{self.endpoint(n)}\n" for n in self.servers))
        self.wait_until_ready(number)

    def start_controllers(self, number):
        for name in ["kube-scheduler", "kube-controller-manager"]:
            flags = [f"--kubeconfig={self.kubeconfig(name, number)}"]
            self.controllers.append(Daemon(self.programs / name, number, flags))

    def kubeconfig(self, user, number):
        failover = {"name": "corten.dev/api-servers", "extension": {"file": "servers"}}
        cluster = {
            "server": f"https://{self.endpoint(number)}",
            "certificate-authority": "ca.crt",
            "extensions": [failover],
        }
        credentials = {"client-certificate": f"{user}.crt", "client-key": f"{user}.key"}
        config = {
            "current-context": "c",
            "clusters": [{"name": "c", "cluster": cluster}],
            "users": [{"name": "u", "user": credentials}],
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        }
        path = Path(f"{user}-{number}.conf").resolve()
        path.write_text(json.dumps(config))
        return path

    def connect(self, number, context=None):
        return contextlib.closing(
            http.client.HTTPSConnection(self.endpoint(number), context=context or self.admin, timeout=5)
        )

    def request(self, number, method, path, body=None, token=None):
        """Returns the status, 0 if there was no answer, and the JSON body."""
        media = "apply-patch+yaml" if method == "PATCH" else "json"
        headers = {"Content-Type": f"application/{media}"}
        if token:
            headers["Authorization"] = f"Bearer {token}"
        try:
            with self.connect(number, token and self.anonymous) as connection:
                connection.request(method, path, body and json.dumps(body), headers)
                response = connection.getresponse()
                text = response.read()
        except (OSError, http.client.HTTPException):
            return 0, {}
        return response.status, json.loads(text) if text.startswith(b"{") else {}

    def require(self, number, method, path, body=None, token=None):
        """Retries while the server is unavailable."""
        for _ in range(60):
            status, answer = self.request(number, method, path, body, token)
            if 0 < status < 500:
                break
            time.sleep(1)
        assert status in (200, 201), f"{method} {path} on server {number}: {status} {answer}"
        return answer

    def wait_until_ready(self, number):
        def is_ready():
            assert self.servers[number].process.poll() is None, f"server {number} has exited"
            return self.request(number, "GET", "/readyz")[0] == 200

        wait(f"server {number} is ready", is_ready)
