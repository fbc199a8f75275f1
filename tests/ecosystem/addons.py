"""Traefik and Prometheus as Pods of an isolated development cluster, with the files of deploy/."""

import argparse
import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness import images
from harness.commands import execute, run, wait
from harness.dev_cluster import IN_CLUSTER, DevCluster
from harness.isolation import RUN_NAME, isolate
from harness.programs import ROOT, absolute, add_programs, tool
from harness.results import Results

MONITORING = ROOT / "deploy/monitoring"
NODE = "10.200.0.11"
UPSTREAM_DNS = "10.200.0.1:5353"
# The Kubernetes, etcd and CoreDNS metrics that kube-prometheus queries.
METRIC_NAMES = ROOT / "tests/ecosystem/kube-prometheus-metrics.txt"
MIN_METRICS = 80
LONG_AGO = "2001-01-01T00:00:00Z"
# The flags of docs/monitoring.md, and the test's DNS server.
EXTRA_ARGS = {
    "kube-scheduler": "--bind-address=0.0.0.0",
    "kube-controller-manager": "--bind-address=0.0.0.0",
    "kube-proxy": "--metrics-bind-address=0.0.0.0:10249",
    "kube-dns": f"--healthz-bind-address=0.0.0.0:10254 --forward={UPSTREAM_DNS}",
}
GATEWAY_KINDS = """GatewayClass:gatewayclasses Gateway:gateways HTTPRoute:httproutes GRPCRoute:grpcroutes
    TLSRoute:tlsroutes ReferenceGrant:referencegrants BackendTLSPolicy:backendtlspolicies"""


def schemaless_crd(kind, plural):
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    version = {"served": True, "schema": schema, "subresources": {"status": {}}}
    approval = {"api-approved.kubernetes.io": "unapproved"}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.gateway.networking.k8s.io", "annotations": approval},
        "spec": {
            "group": "gateway.networking.k8s.io",
            "scope": "Cluster" if kind == "GatewayClass" else "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [version | {"name": name, "storage": name == "v1"} for name in ["v1", "v1beta1"]],
        },
    }


def tools_image():
    # Traefik needs the dynamic loader.
    files = {path[1:]: Path(path).read_bytes() for path in re.findall(r"(/lib\S+) \(", run("ldd", "/bin/true"))}
    for name in ["traefik", "prometheus"]:
        run("strip", "-o", name, tool(name) / name)
        files[f"bin/{name}"] = Path(name).read_bytes()
    return [images.busybox(), images.tar(files)], {}


def kubectl(*arguments, **options):
    return run("kubectl", *arguments, **options)


def curl(*arguments):
    return execute(*IN_CLUSTER, "curl", "-sk", "-m", "10", *arguments).stdout


def check_ingress():
    addons = Path("state/kubeconfigs/addons")
    traefik = addons / "traefik.yaml"
    traefik.write_text(re.sub(r"image: .*", "image: test.local/tools:1", traefik.read_text()))
    shutil.copy(MONITORING / "rbac.yaml", addons)
    shutil.copy(ROOT / "tests/ecosystem/addons.yaml", addons / "workloads.yaml")
    kubectl("create", "ingress", "web", "--rule=web.example.com/*=web:80")
    for url in [(f"http://{NODE}/", "web"), (f"https://{NODE}/", "web"), (f"http://{NODE}/", "shop")]:
        wait(f"Traefik serves {url}", lambda url=url: curl(url[0], "-H", f"Host: {url[1]}.example.com") == "hello\n", 300)
    wait("the Ingress has an address", lambda: NODE in kubectl("get", "ingress"))


class Prometheus:
    def __init__(self):
        Path("prometheus.yml").write_text((MONITORING / "prometheus.yml").read_text().replace("30s", "5s"))
        Path("alerts.yml").write_text(re.sub(r"for: \w+", "for: 0s", (MONITORING / "alerts.yml").read_text()))
        kubectl("create", "configmap", "config", "-n", "monitoring", "--from-file=prometheus.yml", "--from-file=alerts.yml")
        kubectl("wait", "pod/prometheus", "-n", "monitoring", "--for=condition=Ready", "--timeout=3m")
        self.address = kubectl("get", "pod/prometheus", "-n", "monitoring", "--output=jsonpath={.status.podIP}")

    def get(self, path, *arguments):
        text = curl("--get", f"http://{self.address}:9090/api/v1/{path}", *arguments)
        return json.loads(text)["data"] if text.startswith("{") else {}

    def query(self, expression):
        return self.get("query", "--data-urlencode", f"query={expression}").get("result")

    def expect_alert(self, name, cause):
        firing = f'ALERTS{{alertname="{name}",alertstate="firing"}}'
        assert not self.query(firing), f"{name} fires on a healthy cluster"
        cause()
        wait(f"{name} fires", lambda: self.query(firing))
        print(f"{name} fires")


def use_expiring_certificate():
    issue = """openssl req -x509 -CA state/pki/ca.crt -CAkey state/pki/ca.key -newkey rsa:2048 -nodes -days 2
        -subj /CN=dev -addext basicConstraints=CA:FALSE -keyout dev.key -out dev.crt"""
    run(*issue.split())
    assert "gitVersion" in curl("--cert", "dev.crt", "--key", "dev.key", "https://10.200.0.1:6443/version")


def record_backup(**fields: object) -> None:
    """Writes the ConfigMap as kubeadm does, for a schedule that began long ago."""
    schedule = {"version": 1, "destination": "s3://bucket", "volumes": False, "firstRun": LONG_AGO}
    data = {"schedule": json.dumps(schedule), "run.shared": json.dumps({"version": 1} | fields)}
    metadata = {"name": "corten-backup", "namespace": "kube-system"}
    manifest = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}
    kubectl("apply", "-f", "-", stdin=json.dumps(manifest))


def check_store_alerts(prometheus: Prometheus, cluster: DevCluster) -> None:
    first, second = map(int, re.findall(r"kube-apiserver\D+(\d+)", cluster.dev("status"))[:2])
    assert not prometheus.query('ALERTS{alertname=~"Corten(Store(DiskFull|No.*)|.*CA.*|Host.*|.*Expired|VersionSkew)"}')
    prometheus.expect_alert("CortenStoreMemberUnreachable", lambda: os.kill(first, signal.SIGKILL))
    wait("no fault tolerance", lambda: prometheus.query('ALERTS{alertname="CortenStoreNoFaultTolerance"}'))
    prometheus.expect_alert("CortenStoreNoQuorum", lambda: os.kill(second, signal.SIGKILL))


def write_reference(prometheus):
    """docs/reference/metrics.md, from the descriptions that the daemons serve."""
    series = set(prometheus.get("label/__name__/values"))
    jobs, rows = {}, {}
    for entry in prometheus.get("targets/metadata"):
        name = entry["metric"]
        name += "_total" if entry["type"] == "counter" and name not in series and not name.endswith("_total") else ""
        jobs.setdefault(name, set()).add(entry["target"]["job"])
        rows[name] = f"| `{name}` | {entry['type']} | {entry['help']} |"
    sections = {}
    for name in sorted(rows):
        sections.setdefault("Several daemons" if len(jobs[name]) > 1 else min(jobs[name]), []).append(rows[name])
    lines = ["# Metrics", "", "By scrape job. Generated by `tests/ecosystem/run addons PROGRAMS --write-reference`."]
    for job, table in sorted(sections.items()):
        lines += ["", f"## {job}", "", "| Metric | Type | Meaning |", "|---|---|---|", *table]
    (ROOT / "docs/reference/metrics.md").write_text("\n".join(lines) + "\n")


@contextlib.contextmanager
def loop_device() -> Iterator[Path]:
    """Mounts a 16 MiB file system whose I/O the kernel accounts to cgroups."""
    with contextlib.ExitStack() as cleanup:
        run("mkfs.ext4", "disk.img", "16M")
        disk = Path("disk").resolve()
        disk.mkdir()
        run("mount", "-o", "loop", "disk.img", disk)
        cleanup.callback(run, "umount", disk)
        # With cgroup v1, recent kernels count a device's I/O only once it has a throttling rule.
        group = Path(f"/sys/fs/cgroup/blkio/{RUN_NAME}-accounting")
        if group.parent.exists():
            group.mkdir()
            cleanup.callback(group.rmdir)
            device = disk.stat().st_dev
            (group / "blkio.throttle.read_iops_device").write_text(f"{os.major(device)}:{os.minor(device)} 1000000")
        yield disk


def start_metric_sources(disk: Path, cleanup: contextlib.ExitStack) -> None:
    command = [*IN_CLUSTER, sys.executable, ROOT / "tests/ecosystem/upstream_dns.py", UPSTREAM_DNS]
    cleanup.callback(cleanup.enter_context(subprocess.Popen(command)).kill)
    manifest = (ROOT / "tests/ecosystem/metric-sources.yaml").read_text().replace("DISK", str(disk))
    Path("state/kubeconfigs/addons/metric-sources.yaml").write_text(manifest)


def check_triggered_metrics(prometheus: Prometheus) -> None:
    future = "/api/v1/namespaces?resourceVersion=999999999&resourceVersionMatch=NotOlderThan&timeout=1s"
    kubectl("get", "--raw", future, succeeds=False)
    host = os.statvfs(".")
    for expression in [
        f'kubelet_volume_stats_capacity_bytes{{persistentvolumeclaim="www"}} == {host.f_blocks * host.f_frsize}',
        'kubelet_volume_stats_used_bytes{persistentvolumeclaim="disk"} >= 2 * 2^20 < 3 * 2^20',
        'container_fs_writes_bytes_total{container="io",device=~"/dev/loop.*"} >= 2 * 2^20 < 3 * 2^20',
        'container_fs_reads_bytes_total{container="io",device=~"/dev/loop.*"} >= 2 * 2^20 < 3 * 2^20',
        'apiserver_request_terminations_total{resource="namespaces",code="504"} > 0',
        "etcd_network_client_grpc_received_bytes_total > 0",
        "etcd_network_client_grpc_sent_bytes_total > 0",
        "coredns_cache_hits_total > 0",
        "kubelet_evictions > 0",
    ]:
        wait(expression, lambda expression=expression: prometheus.query(expression))


def check_monitoring(cluster, options):
    prometheus = Prometheus()
    for job in re.findall(r"job_name: (.*)", Path("prometheus.yml").read_text()):
        wait(f"{job} is scraped", lambda job=job: prometheus.query(f'up{{job="{job}"}} == 1'))
    for series in ['grpc_server_handled_total{grpc_code="OK"}', "etcd_network_peer_round_trip_time_seconds_count"]:
        wait(f"{series} counts", lambda series=series: prometheus.query(f"{series} > 0"))
    for panel in json.loads((MONITORING / "dashboard.json").read_text())["panels"]:
        wait(f"{panel['title']} has data", lambda panel=panel: prometheus.query(panel["targets"][0]["expr"]))
    wait("the Job is counted", lambda: prometheus.query("sum(job_controller_jobs_finished_total) == 1"))
    check_triggered_metrics(prometheus)
    unprivileged = "Authorization: Bearer " + kubectl("create", "token", "default").strip()
    assert curl("https://10.200.0.1:10259/metrics").startswith("401")
    assert curl("https://10.200.0.1:10259/metrics", "-H", unprivileged).startswith("403")
    assert "process_" in curl("http://127.0.0.1:10259/metrics")
    assert "process_" not in curl("http://10.200.0.1:10259/metrics")
    prometheus.expect_alert("CortenCertificateExpiring", use_expiring_certificate)
    prometheus.expect_alert("CortenBackupStale", record_backup)
    prometheus.expect_alert("CortenBackupFailed", lambda: record_backup(error="denied", lastSuccess={"time": LONG_AGO}))
    check_store_alerts(prometheus, cluster)
    if options.write_reference:
        write_reference(prometheus)
    series, names = set(prometheus.get("label/__name__/values")), options.names.read_text().split()
    missing = [name for name in names if not {name, f"{name}_bucket"} & series]
    print(f"{len(names) - len(missing)} of {len(names)} metrics have data; not", *missing)
    assert options.names != METRIC_NAMES or len(names) - len(missing) >= MIN_METRICS


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    add_programs(parser)
    parser.add_argument("--gateway-api-crds", type=absolute, help="instead of CRDs without a schema")
    parser.add_argument("--names", type=absolute, help="file of metric names to look for")
    parser.add_argument("--write-reference", action="store_true", help=write_reference.__doc__)
    parser.set_defaults(names=METRIC_NAMES)
    options = parser.parse_args()
    isolate("traefik", "prometheus")
    with Results() as results, contextlib.ExitStack() as cleanup:
        cluster = DevCluster(options.programs, EXTRA_ARGS)
        crds = [json.dumps(schemaless_crd(*names.split(":"))) for names in GATEWAY_KINDS.split()]
        Path("crds.yaml").write_text("\n---\n".join(crds))
        disk = cleanup.enter_context(loop_device())
        ingress = ["--ingress=traefik", f"--gateway-api-crds={options.gateway_api_crds or 'crds.yaml'}"]
        with cluster.running({"tools": tools_image()}, "--nodes=1", "--control-planes=3", "--no-restart", *ingress):
            start_metric_sources(disk, cleanup)
            results.step(check_ingress)
            results.step(check_monitoring, cluster, options)


main()
