#!/usr/bin/env python3
"""Runs the functions of upstream's test/cmd, each against a fresh Corten control plane.

Needs a Kubernetes source tree, which is not modified. Each function has its own network namespace
and /tmp, and the suite's references to outside hosts are redirected to loopback.
run_convert_tests needs upstream's kubectl-convert plugin on $PATH.
"""

import argparse
import os
import re
import shutil
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness.commands import execute, run, say
from harness.control_plane import MANAGER, ControlPlane
from harness.isolation import isolate
from harness.programs import TARGET, absolute, add_programs
from harness.results import Results

COPIED = ["hack", "test/cmd", "test/fixtures"]
LINKED = ["cluster", "staging", "pkg", "third_party", "test/e2e", "test/conformance", ".go-version", "go.mod"]
SERVER_FLAGS = [
    "--authorization-mode=RBAC,AlwaysAllow",
    "--anonymous-auth=false",
    "--service-cluster-ip-range=10.0.0.0/24",
    "--disable-admission-plugins=ServiceAccount,DefaultStorageClass,DefaultTolerationSeconds,StorageObjectInUseProtection",
    "--token-auth-file=tree/hack/testdata/auth-tokens.csv",
]
REPLACEMENTS = {
    "https://raw.githubusercontent.com/kubernetes/kubernetes/master/": "http://127.0.0.1:8000/",
    "--server=example.com": "--server=127.0.0.1:1",
    "https://does-not-work": "https://127.0.0.1:1",
}
DRIVER = """
source hack/lib/init.sh; source hack/lib/test.sh; source test/cmd/legacy-script.sh
kube::util::ensure-temp-dir; kube::util::ensure-gnu-sed
CONTEXT=test SUPPORTED_RESOURCES=('*')
kubectl config set-credentials test-admin --token admin-token
kubectl config set-cluster local --insecure-skip-tls-verify --server "https://127.0.0.1:$SECURE_API_PORT"
kubectl config set-context test --user test-admin --cluster local
kubectl config use-context test
# In upstream's single run the node is by now old enough to have been marked unreachable.
[[ $FUNCTION != run_nodes_tests ]] || kubectl wait node --all --for=condition=Ready=Unknown --timeout=3m
record_command() { create_and_use_new_namespace; "$FUNCTION"; exit; }
WHAT=one runTests
"""
NODE = {
    "metadata": {"name": "127.0.0.1", "annotations": {"save-managers": "true"}},
    "status": {"capacity": {"memory": "1Gi"}},
}


def prepare_tree(source, client):
    for path in COPIED:
        shutil.copytree(source / path, f"tree/{path}", symlinks=True)
    for path in LINKED:
        Path("tree", path).symlink_to(source / path)
    Path("tree/_output").mkdir()
    Path("tree/_output/bin").symlink_to(client)
    for script in Path("tree/test/cmd").glob("*.sh"):
        text = script.read_text()
        for outside, local in REPLACEMENTS.items():
            text = text.replace(outside, local)
        script.write_text(text)


def run_function(arguments):
    isolate()
    run("mount -t tmpfs tmpfs /tmp")
    with ControlPlane(arguments.programs) as plane:
        prepare_tree(arguments.source, arguments.client or plane.programs)
        shutil.copy("server.crt", "/tmp/apiserver.crt")
        authority = "tree/hack/testdata/ca/ca"
        Path("ca.crt").write_text(Path("ca.crt").read_text() + Path(f"{authority}.crt").read_text())
        plane.start_server(1, *SERVER_FLAGS)
        flags = [f"--cluster-signing-cert-file={authority}.crt", f"--cluster-signing-key-file={authority}.key"]
        plane.start_component(MANAGER, 1, *flags, user="admin")
        plane.start("files", sys.executable, "-mhttp.server", "-b127.0.0.1", "-dtree")
        plane.api().require("POST", "/api/v1/nodes?fieldManager=kubectl-create", NODE)
        environment = {
            "PATH": f"{arguments.client or plane.programs}:{os.environ['PATH']}",
            "FUNCTION": arguments.inner,
            "SECURE_API_PORT": "6441",
            "ALLOW_SKEW": "1",
            "TERM": "xterm",
            "HOME": plane.directory,
        }
        Path("tree/driver").write_text(DRIVER)
        done = execute("bash ./driver 2>&1", cwd="tree", env=environment)
        print(done.stdout)
        return done.returncode


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("source", type=absolute, help="Kubernetes v1.36 source tree")
    add_programs(parser)
    parser.add_argument("--client", type=absolute, help="directory with another kubectl to test")
    parser.add_argument("--only", default="", help="regular expression for function names")
    parser.add_argument("--logs", type=absolute, default=TARGET / "test-cmd")
    parser.add_argument("--inner", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    for path in (arguments.source, arguments.programs, arguments.client):
        if path and path.is_relative_to("/tmp"):
            parser.error(f"move {path} out of /tmp, since each function gets an empty /tmp")
    if arguments.inner:
        return run_function(arguments)

    def passes(name):
        done = execute(sys.executable, *sys.argv, f"--inner={name}", timeout=1200)
        (arguments.logs / name).write_text(done.stdout + done.stderr)
        say(f"{'FAILED' if done.returncode else 'ok'} {name}")
        return not done.returncode

    arguments.logs.mkdir(parents=True, exist_ok=True)
    names = re.findall(r"(?m)^ *record_command (run_\w+)", (arguments.source / "test/cmd/legacy-script.sh").read_text())
    with Results() as results, ThreadPoolExecutor(3) as pool:
        print(f"logs are in {arguments.logs}")
        outcomes = list(pool.map(passes, [name for name in names if re.search(arguments.only, name)]))
        results.count(outcomes.count(True), outcomes.count(False))


if __name__ == "__main__":
    sys.exit(main())
