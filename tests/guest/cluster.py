"""A cluster as its operator sees it from another machine, and the application on it."""

import json
import shlex
from pathlib import Path

from harness.commands import Cli
from harness.guest import wait
from harness.lan import PASSWORD, REGISTRY, ROUTER, USER, get


class Cluster:
    def __init__(self, first, second, *kubectl):
        self.first, self.second = first, second
        self.kubeconfig = Path(f"{first.files}.conf")
        self.cli = Cli(*kubectl, f"--kubeconfig={self.kubeconfig}", env={"HOME": self.kubeconfig.parent}, timeout=500)
        self.rows = []

    def copy_kubeconfig(self):
        self.kubeconfig.write_text(self.first.run("cat /etc/kubernetes/admin.conf"))

    def kubectl(self, arguments, stdin=b""):
        return self.cli(arguments, stdin=stdin).strip()

    def get(self, what):
        return json.loads(self.kubectl(f"get {what} -o json"))

    def apply(self, api_version, kind, name, **fields):
        manifest = {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields}
        self.kubectl("apply -f -", json.dumps(manifest).encode())

    def run_pod(self, name, script, spec=None, **container):
        container = {"name": name, "image": f"{REGISTRY}/redis:1", "command": ["sh", "-ec", script], **container}
        spec = {"restartPolicy": "Never", "imagePullSecrets": [{"name": "registry"}], **(spec or {})}
        self.apply("v1", "Pod", name, spec={**spec, "containers": [container]})
        wait(f"{name} ends", lambda: self.get(f"pod {name}")["status"]["phase"] in ("Succeeded", "Failed"))
        ended = self.get(f"pod {name}")["status"]["containerStatuses"][0]["state"]["terminated"]
        self.kubectl(f"delete pod {name}")
        return ended["reason"]

    def in_web(self, script):
        return self.kubectl(f"exec deployment/web -- sh -ec {shlex.quote(script)}")

    def sql(self, statement):
        return self.in_web(f"PGCONNECT_TIMEOUT=20 psql -h postgres -U postgres -qAtc {shlex.quote(statement)}")

    def containers(self):
        # A graceful shutdown leaves failed Pods, and one that the node rejected has no containers.
        pods = [pod for pod in self.get("pods")["items"] if pod["status"]["phase"] != "Failed"]
        statuses = [status for pod in pods for status in pod["status"]["containerStatuses"]]
        return sorted((status["containerID"], list(status["state"])) for status in statuses)

    def trust_registry(self, guest):
        guest.run(
            f"mkdir -p /etc/containerd/certs.d/{REGISTRY}; cd $_; cat > ca.crt; "
            f"""printf 'server = "https://{REGISTRY}"\\nca = "ca.crt"\\n' > hosts.toml; sync""",
            (guest.lan.work / "ca.crt").read_bytes(),
        )

    def deploy(self):
        self.trust_registry(self.first)
        self.kubectl(
            f"create secret docker-registry registry --docker-server={REGISTRY} "
            f"--docker-username={USER} --docker-password='{PASSWORD}'"
        )
        # One pull first, or the shared layer is downloaded three times at once.
        assert self.run_pod("pull", "true") == "Completed"
        self.kubectl("apply -f -", Path(__file__).with_name("application.yaml").read_bytes())

    def wait_for_rollout(self):
        for workload in ("statefulset/postgres", "deployment/redis", "deployment/web"):
            self.kubectl(f"rollout status {workload} --timeout=400s")

    def check_rows(self):
        """Every earlier row is there, and a new one is committed."""
        wait("PostgreSQL answers through its Service", lambda: self.sql("select 1"))
        self.sql(f"create table if not exists rows (id int); insert into rows values ({len(self.rows)})")
        self.rows.append(str(len(self.rows)))
        found = self.sql("select id from rows order by id").split()
        assert found == self.rows, (found, self.rows)

    def check_application(self):
        def load_balancer():
            return [entry["ip"] for entry in self.get("service web")["status"]["loadBalancer"].get("ingress", [])]

        wait("a client outside gets the page", lambda: get(f"http://{self.first.address}/") == "served by nginx")
        wait("the Service shows the host's address", lambda: self.first.address in load_balancer())
        self.check_rows()
        wait("Redis answers", lambda: self.in_web("redis-cli -t 10 -h redis ping") == "PONG")
        source = wait(f"a pod reaches {ROUTER}", lambda: self.in_web("timeout 20 busybox wget -qO- outside.lan"))
        assert source in (self.first.address, self.second.address), source
