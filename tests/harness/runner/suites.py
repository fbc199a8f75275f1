"""The table of all suites. They start in its order, so long suites come before short ones."""

from dataclasses import replace

from .model import CARGO, MANUAL, SLOW, Build, Suite
from .needs import (
    CHROMIUM,
    CLIENT_PACKAGES,
    COMPILER,
    CONSOLE_PACKAGES,
    CONTAINERS,
    LOOP_DEVICES,
    NAMESPACES,
    PIP,
    RUST,
    USER_NAMESPACES,
    given,
    packages,
    program,
    rust_target,
    tool,
)
from .schedule import BACKGROUND

DEBUG = Build("programs", "--bins --examples")
RELEASE = Build("release", "--release --bins", profile="release")
CLUSTER = Build("cluster", "--test cluster")
UNIT = Build("unit", "--tests --examples")

STOCK, ETCD, HELM = tool("kubernetes"), tool("etcd"), tool("helm")
CONTROL_PLANE = (NAMESPACES, packages("clusters"))
SYSTEMD = (CONTAINERS, packages("systemd"), packages("package"))
RUNTIME = (CONTAINERS, tool("kubernetes-node"), tool("containerd-2"))
GUESTS = (NAMESPACES, packages("hosts"), packages("package"), COMPILER)

# Two development clusters of tests/cluster at once starve each other.
ONE_CLUSTER = "cluster"


def on_containerd(version: str) -> Suite:
    return Suite(
        f"containerd-{version}",
        f"a development cluster on containerd {version}",
        'containerd --version && "$TEST" a_cluster_works_on_an_ordinary_host',
        (CONTAINERS, tool(f"containerd-{version}")),
        DEBUG,
        CLUSTER,
        lock=ONE_CLUSTER,
    )


# fmt: off
LINTS = [
    Suite("format", "rustfmt", "cargo fmt --all --check", (RUST,), is_check=True),
    Suite("scripts", "shellcheck, ruff, mypy, and that the Python suites use the harness", "tests/lint-scripts",
          (tool("shellcheck"), tool("ruff", PIP), tool("mypy", PIP)), is_check=True),
    Suite("workflows", "actionlint on the GitHub Actions workflows", "actionlint .github/workflows/*.yaml",
          (tool("actionlint"), tool("shellcheck")), is_check=True),
    Suite("alerts", "the alert rules, with promtool", "promtool test rules tests/alerts.yml",
          (tool("promtool"),), is_check=True),
    Suite("licenses", "cargo-deny: banned crates, licenses and sources",
          "cargo-deny --locked --log-level error check bans licenses sources",
          (COMPILER, tool("cargo-deny")), is_check=True),
    Suite("console-lint", "the console's lints, types and committed bundle", "tests/console/lint",
          (CONSOLE_PACKAGES,), is_check=True),
    Suite("packages", "contents of the .deb, the .rpm and the tarball", "tests/packages",
          (packages("package"),), is_check=True),
    Suite("runner", "this runner, with fake suites and a fake cargo", "tests/runner", (RUST,)),
]

TESTS = [
    Suite("systemd", "the real .deb and kubeadm on hosts in systemd containers", '"$TEST"',
          SYSTEMD, DEBUG, Build("systemd", "--test systemd"), minutes=40),
    Suite("privileged", "the crates' tests that need root", '"$TEST"',
          (CONTAINERS, LOOP_DEVICES), tests=Build("privileged", "--test privileged --examples"), minutes=30),
    Suite("runtime", "the container runtime, beside a stock kubelet with the CRI plugin", "tests/runtime/run",
          RUNTIME, DEBUG),
    Suite("kubectl", "kubectl, beside stock kubectl", 'tests/kubectl/differential.py "$CORTEN_BIN"',
          (*CONTROL_PLANE, STOCK, ETCD, tool("nginx")), DEBUG),
    Suite("api-differential-sample", "a sample of api-differential",
          'tests/api-differential/differential.py "$CORTEN_BIN" --sample', (*CONTROL_PLANE, STOCK, ETCD), DEBUG),
    Suite("controllers-sample", "a sample of controllers", 'tests/control-plane/differential.py "$CORTEN_BIN" --sample',
          CONTROL_PLANE, DEBUG),
    on_containerd("2"),
    Suite("history", "history and undo, through a restore", 'tests/control-plane/history.py "$CORTEN_BIN"',
          CONTROL_PLANE, DEBUG, cpus=0.5),
    Suite("undo-sequences-sample", "a sample of undo-sequences",
          'tests/incidents/sequences.py "$CORTEN_BIN" --seed=1 --sequences=10', CONTROL_PLANE, DEBUG),
    Suite("upgrade", "the upgrade from stores that the releases wrote", 'tests/control-plane/upgrade.py "$CORTEN_BIN"',
          CONTROL_PLANE, DEBUG, cpus=0.5),
    Suite("power-cuts-sample", "five power cuts under the store", 'tests/power-cuts "$CORTEN_BIN" 5',
          (LOOP_DEVICES,), DEBUG, cpus=0.5, is_check=True),
    Suite("reference", "docs/reference matches the help pages", 'tests/reference "$CORTEN_BIN"',
          (), DEBUG, cpus=0.5, is_check=True),
    Suite("compat", "stock kubectl, Helm, and the Rust, Python and Node.js clients", '"$TEST"',
          (CLIENT_PACKAGES,), tests=Build("compat", "--test compat")),
    Suite("external", "the crates' tests that need etcd", '"$TEST"',
          (ETCD,), tests=Build("external", "--test external"), cpus=0.5),
    Suite("unit", "the tests of plain `cargo test`, which need no root and no network", '"$TEST"',
          (), tests=UNIT, cpus=1.5, minutes=30),
    Suite("privileged-unit", "the ignored unit tests, which need root and private items", '"$TEST" --ignored',
          (NAMESPACES,), tests=UNIT, cpus=0.5),
    Suite("doc", "the examples in doc comments", "cargo test --locked --workspace --doc --no-fail-fast",
          (COMPILER,), cpus=BACKGROUND, lock=CARGO, minutes=90),
    # --all-targets skips targets with `test = false`, and overrides --test.
    Suite("clippy", "clippy on all targets",
          "cargo clippy --locked --workspace --all-targets --features multicall/executable -- --deny warnings && "
          "cargo clippy --locked --workspace --test '*' -- --deny warnings",
          (COMPILER,), cpus=BACKGROUND, lock=CARGO, minutes=90, is_check=True),
]

SLOW_SUITES = [
    Suite("console", "the web console in Chromium", 'tests/console/run "$CORTEN_BIN"',
          (CONTAINERS, CHROMIUM, CONSOLE_PACKAGES), DEBUG),
    Suite("lifecycle-sample", "a sample of lifecycle", "tests/runtime/run lifecycle.sample",
          (*RUNTIME, STOCK), DEBUG),
    Suite("diagnosis-sample", "a sample of diagnosis", 'tests/diagnosis/run "$CORTEN_BIN" --sample',
          (CONTAINERS,), DEBUG),
    Suite("migration-sample", "a sample of migration", 'tests/ecosystem/run migration "$CORTEN_BIN" --sample',
          (*CONTROL_PLANE, STOCK, ETCD, HELM), DEBUG),
    Suite("cluster", "development clusters through faults", '"$TEST"',
          (CONTAINERS, STOCK), DEBUG, CLUSTER, lock=ONE_CLUSTER),
    on_containerd("1.7"),
    Suite("advisories", "cargo-deny: the RustSec advisories of today", "cargo-deny --locked check advisories",
          (COMPILER, tool("cargo-deny")), is_check=True),
    # A type check needs no C, so `true` stands in for Apple's compiler.
    Suite("kubectl-macos", "kubectl's type check for macOS",
          "CC_aarch64_apple_darwin=true AR_aarch64_apple_darwin=true "
          "cargo check --locked --package kubectl --target aarch64-apple-darwin",
          (COMPILER, rust_target("aarch64-apple-darwin")), is_check=True),
    Suite("fuzz", "coverage-guided fuzzing of the parsers", "tests/fuzz/run",
          (COMPILER, tool("cargo-fuzz", COMPILER)), is_check=True),
    Suite("controllers", "the controllers, against recordings of stock Kubernetes",
          'tests/control-plane/differential.py "$CORTEN_BIN"', CONTROL_PLANE, DEBUG),
    Suite("api-differential", "100,000 writes and 2,000 histories across versions, beside a stock API server",
          'tests/api-differential/differential.py "$CORTEN_BIN" --requests 100000 --histories 2000',
          (*CONTROL_PLANE, STOCK, ETCD), DEBUG),
    Suite("diagnosis", "planted faults, with the diagnoses and remedies of `kubectl why`",
          'tests/diagnosis/run "$CORTEN_BIN"', (CONTAINERS,), DEBUG),
    Suite("incidents", "one `kubectl undo` for each kind of incident, on Helm releases with PostgreSQL",
          'tests/incidents/run "$CORTEN_BIN"', (CONTAINERS, HELM, packages("systemd")), DEBUG),
    Suite("undo-reactions", "undo after the cluster has reacted, and the trash on full disks",
          'tests/incidents/reactions.py "$CORTEN_BIN"', (CONTAINERS,), DEBUG),
    Suite("undo-sequences", "300 random incidents and their undo, without nodes",
          'tests/incidents/sequences.py "$CORTEN_BIN" --sequences=300', CONTROL_PLANE, DEBUG),
    Suite("undo-sequences-nodes", "20 random incidents and their undo, with Pods and local volumes",
          'tests/incidents/sequences.py "$CORTEN_BIN" --nodes --sequences=20', (CONTAINERS,), DEBUG),
    Suite("migration", "`kubeadm migrate` from a stock control plane", 'tests/ecosystem/run migration "$CORTEN_BIN"',
          (*CONTROL_PLANE, STOCK, ETCD, HELM), DEBUG),
    Suite("addons", "Traefik, and deploy/monitoring with Prometheus", 'tests/ecosystem/run addons "$CORTEN_BIN"',
          (CONTAINERS, tool("traefik"), tool("prometheus")), DEBUG),
    Suite("lifecycle", "Pod lifecycles with the kubelet, containerd or the API server killed at each stage",
          "tests/runtime/run lifecycle", (*RUNTIME, STOCK), DEBUG),
    Suite("generated-pods", "300 generated Pods, beside a stock kubelet",
          "PODS=${PODS:-300} tests/runtime/run differential", RUNTIME, DEBUG),
    Suite("churn", "1,000 short Pods while the kubelet and containerd 1.6 are killed",
          "CONTAINERD=${CONTAINERD:-bookworm} PODS=${PODS:-1000} KILLS=${KILLS:-100} tests/runtime/run churn",
          (CONTAINERS, tool("kubernetes-node"), tool("containerd-1.6")), DEBUG),
    Suite("applications", "PostgreSQL, Redis, nginx, MariaDB, a JVM and systemd in Pods",
          "tests/runtime/run applications", (*RUNTIME, packages("systemd")), DEBUG),
    Suite("credentials", "each rotation on three control planes and a worker, beside a client that writes",
          'CORTEN_CREDENTIALS_SUITE=all "$TEST" credentials::', SYSTEMD, DEBUG, Build("systemd", "--test systemd")),
    Suite("members", "a replacement, a rollback and a recovery of three control planes, with interruptions",
          'CORTEN_MEMBERS_SUITE=all "$TEST" members::', SYSTEMD, DEBUG, Build("systemd", "--test systemd")),
    Suite("identity", "lost, reverted and cloned disks of control planes and workers",
          '"$TEST" --ignored members::identity::', SYSTEMD, DEBUG, Build("systemd", "--test systemd")),
    Suite("offsite", "backups to an S3 server, and PostgreSQL's rows after all four hosts are destroyed",
          'CORTEN_BACKUPS_SUITE=offsite "$TEST" backups::',
          (*SYSTEMD, tool("garage"), tool("restic"), tool("postgresql")), DEBUG, Build("systemd", "--test systemd")),
    Suite("restores", "restores that disagree with the hosts, from a bucket with Object Lock",
          'CORTEN_BACKUPS_SUITE=restores "$TEST" backups::',
          (*SYSTEMD, tool("minio"), tool("restic")), DEBUG, Build("systemd", "--test systemd")),
    Suite("backup-accidents", "ten seeded sequences of backups, restores and accidents on a host",
          'CORTEN_BACKUPS_SUITE=accidents "$TEST" backups::',
          (*SYSTEMD, tool("restic")), DEBUG, Build("systemd", "--test systemd")),
    Suite("power-cuts", "200 power cuts under the store", 'tests/power-cuts "$CORTEN_BIN"',
          (LOOP_DEVICES,), DEBUG, is_check=True),
    Suite("host-procedures", "interrupted commands, a worker behind NAT, and kubectl without the first control plane",
          'CORTEN_HOSTS_SUITE=all "$TEST" hosts::', SYSTEMD, DEBUG, Build("systemd", "--test systemd")),
    Suite("apply", "`kubeadm apply` on seven blank hosts: flags, hosts, interruptions and broken packages",
          '"$TEST" --ignored apply::one_file', (*SYSTEMD, HELM), DEBUG, Build("systemd", "--test systemd")),
    Suite("store-simulation", "2,000 seeds of the store's simulation",
          "SEEDS=${SEEDS:-2000} cargo test --locked --workspace --lib simulation::many_seeds", (COMPILER,)),
    Suite("soak", "three control planes under partitions, pauses and kills", 'tests/control-plane/soak.py "$CORTEN_BIN"',
          CONTROL_PLANE, RELEASE),
    Suite("authorization", "records the authorization matrix from a stock API server, and compares",
          'tests/authorization/run "$(command -v kube-apiserver)"', (USER_NAMESPACES, STOCK, ETCD, COMPILER)),
    Suite("work", "counted work at n and 10 n, for every list and map of the catalogue",
          "CORTEN_WORK_SUITE=all cargo test --locked --workspace --test work", (COMPILER,)),
    Suite("extremes", "extreme values in every field, on real daemons", 'tests/extremes/run "$CORTEN_BIN"',
          (USER_NAMESPACES, COMPILER), DEBUG),
    *(Suite(f"network-{name}", f"two subnets behind a router: {subject}", f'tests/network "$CORTEN_BIN" {name}',
            (*SYSTEMD, COMPILER), DEBUG)
      for name, subject in {
          "ipv6": "hosts without IPv4",
          "new-pods": "new Pods under a NetworkPolicy",
          "backends": "direct routes, VXLAN and WireGuard",
          "disable": "a foreign CNI plugin",
          "step-aside": "CNI add-ons that come and go, and an nft that fails",
      }.items()),
    Suite("hosts", "the .deb and a real application on two Debian 13 guests", "tests/hosts", GUESTS),
    Suite("hosts-worker", "a guest that boots without its control plane, and churn with cgroup v2",
          "tests/hosts --worker", GUESTS),
    Suite("hosts-arm64", "the arm64 package and the example on an emulated guest", "tests/hosts --arm64",
          (*GUESTS, packages("hosts-arm64"), rust_target("aarch64-unknown-linux-gnu"))),
    Suite("guest-kernel", "kube-proxy's packet tests and WireGuard on Debian 13's kernel", "tests/guest/kernel",
          GUESTS),
]

RELEASED = given("CORTEN_PREVIOUS_PROGRAMS", "a directory with the programs of an earlier release")

MANUAL_SUITES = [
    Suite("conformance", "upstream's conformance tests in $E2E_TEST", 'tests/conformance "$E2E_TEST" "$CORTEN_BIN"',
          (given("E2E_TEST", "the e2e.test of Kubernetes v1.36"), CONTAINERS), RELEASE),
    Suite("api-tables", "the API tables match the definitions in $KUBERNETES_SOURCE",
          'python3 -B tests/api-tables/generate.py "$KUBERNETES_SOURCE"',
          (given("KUBERNETES_SOURCE", "the source of Kubernetes v1.36"),), is_check=True),
    Suite("kubectl-upstream", "upstream's test/cmd in $KUBERNETES_SOURCE",
          'tests/kubectl/upstream.py "$KUBERNETES_SOURCE" "$CORTEN_BIN"',
          (given("KUBERNETES_SOURCE", "the source of Kubernetes v1.36"), *CONTROL_PLANE), DEBUG),
    Suite("charts", "the Helm charts in $CHARTS, beside a stock control plane",
          'tests/ecosystem/run charts "$CORTEN_BIN" "$CHARTS"/*',
          (given("CHARTS", "a directory of Helm charts"), *CONTROL_PLANE, STOCK, ETCD, HELM), DEBUG),
    Suite("crictl", "crictl on the kubelet's CRI socket", "tests/runtime/run crictl",
          (program("crictl"), *RUNTIME), DEBUG),
    Suite("gvisor", "Pods under gVisor", "tests/runtime/run gvisor",
          (program("containerd-shim-runsc-v1"), *RUNTIME, tool("runsc")), DEBUG),
    Suite("history-upgrade", "history through a rolling upgrade from $CORTEN_PREVIOUS_PROGRAMS",
          'tests/control-plane/history.py "$CORTEN_BIN" --released "$CORTEN_PREVIOUS_PROGRAMS"',
          (RELEASED, *CONTROL_PLANE), DEBUG),
    Suite("network-upgrade", "the Pod network through an upgrade from $CORTEN_PREVIOUS_PROGRAMS",
          'tests/network "$CORTEN_BIN" upgrade', (RELEASED, *SYSTEMD, COMPILER), DEBUG),
    Suite("rolling-upgrade", "a writer beside three control planes that upgrade from $CORTEN_PREVIOUS_PROGRAMS",
          '"$TEST" --ignored rolling_upgrade::', (RELEASED, *SYSTEMD), DEBUG, Build("systemd", "--test systemd")),
    Suite("apply-upgrade", "`kubeadm apply` from $CORTEN_PREVIOUS_PROGRAMS, back, and forward again",
          '"$TEST" --ignored apply::the_release', (RELEASED, *SYSTEMD), DEBUG, Build("systemd", "--test systemd")),
    Suite("hosts-upgrade", "two guests through an upgrade from $CORTEN_PREVIOUS_PROGRAMS",
          'tests/hosts --upgrade-from "$CORTEN_PREVIOUS_PROGRAMS"', (RELEASED, *GUESTS)),
    Suite("bench", "benchmarks of the store, the API server, a cluster and the load", "tests/bench",
          (CONTAINERS, packages("bench"), STOCK, ETCD, COMPILER), is_check=True),
    Suite("load", "benchmark: a realistic load with hollow nodes", "tests/load", (NAMESPACES,), RELEASE, is_check=True),
    Suite("console-bench", "benchmark: the console and `kubectl why` with 10,000 Pods",
          'tests/console/bench "$CORTEN_BIN"', (*CONTROL_PLANE, CHROMIUM, CONSOLE_PACKAGES), RELEASE),
    Suite("pod-start-bench", "benchmark: Pod start, beside a stock kubelet", "tests/runtime/run benchmark",
          RUNTIME, RELEASE),
    Suite("network-bench", "benchmark: kube-proxy and kube-dns with 10,000 Services",
          'tests/control-plane/network_bench.py --programs "$CORTEN_BIN"',
          (*CONTROL_PLANE, packages("bench")), RELEASE),
    Suite("tenants-bench", "benchmark: one tenant's heaviest loads beside another tenant, on Corten and on stock",
          'tests/control-plane/tenants_bench.py "$CORTEN_BIN"', (*CONTROL_PLANE, STOCK, ETCD), RELEASE),
    Suite("footprint", "benchmark: memory, CPU time and wake-ups of an idle cluster with one node, and of each Pod",
          'tests/control-plane/footprint_bench.py "$CORTEN_BIN"', (CONTAINERS,), RELEASE),
    Suite("idle-writes", "benchmark: disk writes of an idle API server",
          'tests/control-plane/idle_writes.py "$CORTEN_BIN"', CONTROL_PLANE, RELEASE),
]
# fmt: on

SUITES = [
    *LINTS,
    *TESTS,
    *(replace(suite, tier=SLOW, minutes=240) for suite in SLOW_SUITES),
    *(replace(suite, tier=MANUAL, minutes=360) for suite in MANUAL_SUITES),
]
