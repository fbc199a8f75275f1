"""A control plane as plain processes: Corten's, stock's, or both side by side."""

import contextlib
import json
import os
import shutil
import ssl
import tempfile
from pathlib import Path
from types import TracebackType

from .api import Api, Object
from .commands import Cli, Daemon, Word, run, wait
from .isolation import require_isolation
from .pki import Authority
from .programs import tool

API_SERVER, MANAGER, SCHEDULER = "kube-apiserver", "kube-controller-manager", "kube-scheduler"
# The number of the stock API server, and the tools that it needs.
STOCK, STOCK_TOOLS = 2, ("kubernetes", "etcd")
ADDRESSES = [f"10.99.{net}.{host}" for net in (0, 1) for host in (1, 2, 3)]
SUBJECTS = {
    "server": "/CN=kube-apiserver",
    "member": "/CN=kube-apiserver-store/O=corten:store-members",
    SCHEDULER: "/CN=system:kube-scheduler",
    MANAGER: "/CN=system:kube-controller-manager",
}
COMMON_FLAGS = """--tls-cert-file=server.crt --tls-private-key-file=server.key --client-ca-file=ca.crt
    --service-account-signing-key-file=sa.key --service-account-key-file=sa.pub
    --kubelet-client-certificate=admin.crt --kubelet-client-key=admin.key"""


def endpoint(number: int) -> str:
    return f"10.99.0.{number}:{6440 + number}"


def credentials(user: str) -> Object:
    return {"client-certificate": f"{user}.crt", "client-key": f"{user}.key"}


def write_kubeconfig(
    name: str, server: str, user: Object | None = None, namespace: str = "default", **cluster: object
) -> Path:
    """Writes NAME.conf into the control plane's directory. The default user is admin."""
    config = {
        "current-context": "c",
        "clusters": [{"name": "c", "cluster": {"server": server, "certificate-authority": "ca.crt", **cluster}}],
        "users": [{"name": "u", "user": user or credentials("admin")}],
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u", "namespace": namespace}}],
    }
    path = Path(f"{name}.conf").resolve()
    path.write_text(json.dumps(config))
    return path


class ControlPlane(contextlib.AbstractContextManager["ControlPlane"]):
    """Has the keys, stores and logs in a temporary directory, which is the working directory until `close`.

    API server N has 10.99.0.N, and 10.99.1.N for Raft.
    """

    def __init__(self, programs: Path, admin: str = "admin") -> None:
        require_isolation()
        run("ip -batch -", stdin="".join(f"address replace {address}/32 dev lo\n" for address in ADDRESSES))
        self.programs, self.subjects = programs, SUBJECTS | {"admin": f"/CN={admin}/O=system:masters"}
        self.servers: dict[int, Daemon] = {}
        self.daemons: list[Daemon] = []
        self.clients: dict[tuple[tuple[int, ...], float], Api] = {}
        # A command that API servers are started through, such as prlimit.
        self.server_launcher: tuple[Word, ...] = ()
        # The directory of stock's programs, once its API server runs.
        self.stock: Path | None = None
        # While faults are injected, clients also retry after internal errors.
        self.is_disrupted = self.is_closed = False
        self.previous_directory, self.directory = Path.cwd(), Path(tempfile.mkdtemp())
        os.chdir(self.directory)
        self.authority = Authority(self.directory)
        self.authority.openssl(f"pkey -in {self.authority.key('sa')} -pubout -out sa.pub")
        self.issue_certificates()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close(show_logs=error is not None)

    def close(self, show_logs: bool = False) -> None:
        self.is_closed = True
        for daemon in reversed(self.daemons):
            daemon.kill()
            if show_logs:
                print(f"== {daemon.name}", *daemon.output().splitlines()[-12:], sep="\n")
        os.chdir(self.previous_directory)
        shutil.rmtree(self.directory)

    def issue_certificates(self) -> None:
        for name, subject in self.subjects.items():
            self.authority.issue(name, subject, ",".join(f"IP:{address}" for address in ADDRESSES))
        tls = ssl.create_default_context(cafile="ca.crt")
        tls.load_cert_chain("admin.crt", "admin.key")
        self.tls, self.clients = tls, {}

    # Daemons

    def start(self, name: str, *command: Word) -> Daemon:
        """Starts any program for as long as the control plane runs."""
        self.daemons.append(daemon := Daemon(self.directory / f"{name}.log", *command))
        return daemon

    def start_server(self, number: int = 1, *flags: str) -> None:
        """A server other than the first joins the first."""
        own = f"""{COMMON_FLAGS} --kubelet-certificate-authority=ca.crt --data-dir=store-{number}
            --advertise-address=10.99.0.{number} --bind-address=0.0.0.0 --secure-port={6440 + number}
            --store-advertise-address=10.99.1.{number} --store-member-name=server-{number}
            --store-client-certificate=member.crt --store-client-key=member.key"""
        if number > 1:
            own += f" --store-join={endpoint(1)}"
        command = (*self.server_launcher, self.programs / API_SERVER, *own.split(), *flags)
        self.servers[number] = self.start(f"{API_SERVER}-{number}", *command)
        Path("servers").write_text("".join(f"https://{endpoint(n)}\n" for n in self.servers if not self.is_stock(n)))
        self.wait_until_ready(number)

    def start_stock_server(self, *flags: str, programs: Path | None = None, number: int = STOCK) -> None:
        """A second stock server shares etcd with the first, and has its own objects if given an --etcd-prefix."""
        if not self.stock:
            self.start("etcd", tool("etcd") / "etcd", "--data-dir=etcd")
        self.stock = programs or tool("kubernetes")
        own = f"""{COMMON_FLAGS} --etcd-servers=http://127.0.0.1:2379 --allow-privileged
            --advertise-address=10.99.0.{number} --secure-port={6440 + number}
            --service-account-issuer=test --service-cluster-ip-range=10.96.0.0/16 --authorization-mode=RBAC
            --watch-cache=false --enable-priority-and-fairness=false"""
        command = (*self.server_launcher, self.stock / API_SERVER, *own.split(), *flags)
        self.servers[number] = self.start(f"{API_SERVER}-{number}", *command)
        self.wait_until_ready(number)

    def start_component(self, program: str, number: int = 1, *flags: str, user: str = "", name: str = "") -> Daemon:
        """Starts a client of that API server, such as the scheduler. It is stock's if the server is."""
        if self.stock and self.is_stock(number):
            path, user = self.stock / program, "admin"
            flags = ("--leader-elect=false", "--secure-port=0", "--kube-api-qps=200", "--kube-api-burst=300", *flags)
        else:
            path, user = self.programs / program, user or (program if program in SUBJECTS else "admin")
        return self.start(f"{program}-{name or number}", path, f"--kubeconfig={self.kubeconfig(number, user)}", *flags)

    def start_controllers(self, number: int = 1, *manager_flags: str) -> list[Daemon]:
        return [self.start_component(SCHEDULER, number), self.start_component(MANAGER, number, *manager_flags)]

    def restart_server(self, number: int = 1, *flags: str) -> None:
        """Starts a server that has been stopped."""
        self.servers[number].start(*flags)
        self.wait_until_ready(number)

    def wait_until_ready(self, number: int) -> None:
        def is_ready() -> bool:
            assert not self.servers[number].has_exited(), f"server {number} has exited"
            return self.api(number, timeout=5).send("GET", "/readyz")[0] == 200

        wait(f"server {number} is ready", is_ready)

    def assert_running(self) -> None:
        exited = [daemon.name for daemon in self.daemons if daemon.has_exited()]
        assert not exited, f"exited: {exited}"

    def is_stock(self, number: int) -> bool:
        return self.stock is not None and number == STOCK

    def back_up(self) -> None:
        """Writes the file `backup`."""
        self.cli("kubeadm")("backup backup")

    def restore(self) -> None:
        """Replaces the store of the first server, which must not run, with the file `backup`."""
        shutil.rmtree("store-1", ignore_errors=True)
        run(self.programs / API_SERVER, "restore", "--backup=backup", "--data-dir=store-1")

    # Clients

    def api(self, number: int | None = None, timeout: float = 70) -> Api:
        """The administrator's client of that server, or of any."""
        key = (number,) if number else tuple(self.servers), timeout
        return self.clients.setdefault(key, Api([*map(endpoint, key[0])], self.tls, timeout, self.is_transient))

    def api_with_token(self, number: int, token: str) -> Api:
        api = Api([endpoint(number)], ssl.create_default_context(cafile="ca.crt"), 5, self.is_transient)
        api.headers["Authorization"] = f"Bearer {token}"
        return api

    def is_transient(self, code: int) -> bool:
        return not self.is_closed and (code in (0, 429, 503, 504) or (code == 500 and self.is_disrupted))

    def kubeconfig(self, number: int = 1, user: str = "admin") -> Path:
        """With Corten, its clients fail over to the other servers."""
        failover = {"name": "corten.dev/api-servers", "extension": {"file": "servers"}}
        extensions = [] if self.is_stock(number) else [failover]
        name, server = f"{user}-{number}", f"https://{endpoint(number)}"
        if not (path := self.directory / f"{name}.conf").exists():
            write_kubeconfig(name, server, credentials(user), extensions=extensions)
        return path

    def cli(self, program: Word = "kubectl", number: int = 1) -> Cli:
        """One of Corten's programs, or the one at an absolute path, as the administrator of that server."""
        environment = {"HOME": str(self.directory), "KUBECONFIG": str(self.kubeconfig(number))}
        return Cli(self.programs / program, env=os.environ | environment)
