"""The arm64 package runs the example."""

from harness.guest import wait
from harness.lan import get
from harness.programs import ROOT
from install import init

PAGE = "hello from Corten"


def check_page(cluster):
    port = cluster.get("service web")["spec"]["ports"][0]["nodePort"]
    wait("the node port serves the page", lambda: get(f"http://{cluster.first.address}:{port}/") == PAGE)
    wait("a Pod resolves the Service", lambda: cluster.in_web("nslookup web.default.svc.cluster.local"))


def example(cluster):
    cluster.first.run(
        "/mnt/make-image docker.io/library/busybox:latest /tmp/busybox.tar; "
        "/usr/lib/corten/kubelet import-images /run/containerd/containerd.sock /tmp/busybox.tar"
    )
    cluster.kubectl(f"apply -f {ROOT}/docs/examples")
    cluster.kubectl("rollout status deployment/web --timeout=400s")
    cluster.kubectl("wait --for=condition=Complete job/greet --timeout=400s")
    assert cluster.kubectl("logs job/greet") == "the job ran"
    check_page(cluster)
    assert cluster.in_web("uname -m") == "aarch64"
    assert cluster.get(f"node {cluster.first.name}")["metadata"]["labels"]["kubernetes.io/arch"] == "arm64"


def seccomp(cluster):
    """The default profile has a table of system calls for each architecture."""
    profile = {"securityContext": {"seccompProfile": {"type": "RuntimeDefault"}}}
    script = "cat /proc/self/status | grep -q 'Seccomp:.2'"
    assert cluster.run_pod("confined", script, profile, image="busybox", imagePullPolicy="Never") == "Completed"


STEPS = [init, example, seccomp]
