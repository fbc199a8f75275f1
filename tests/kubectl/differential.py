#!/usr/bin/env python3
"""Runs cases.txt with our kubectl and with stock's, and compares output and exit codes.

Ours talks to Corten directly, to Corten through nginx, and to a stock API server.
"""

import argparse
import difflib
import os
import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import connections
import servers
from cluster import DEFAULT_PROGRAMS, Cluster, isolate

HERE = Path(__file__).resolve().parent
VOLATILE = {
    r"\brun\d\b": "NS",
    r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}": "UID",
    r"(\d{4}-\d\d-\d\d[T ]|\w{3}, \d\d \w{3} \d{4} )[\d:.]+": "TIME",
    r'(resourceVersion"?: ?"|Resource Version: +)\d+': r"\1N",
    r"(?<=   )\d+[ms](\d+s)?\b *|(?<=   )AGE *": "AGE ",
    r"10\.\d+\.\d+\.\d+": "IP",
    r"/\S*(LIVE|MERGED)-\d+": r"\1",
}


def transcript(number, programs, server, cases):
    """The outcome of each case, in a namespace and a directory of this run's own."""
    name = f"run{number}"
    home = Path(shutil.copytree(HERE / "fixtures", name)).resolve()
    environment = {
        "PATH": f"{programs}:{home}:{os.environ['PATH']}",
        "HOME": home,
        "NS": name,
        "KUBECONFIG": servers.kubeconfig(name, server, namespace=name),
        "KUBECTL_KYAML": "true",
    }
    outcomes = []
    for case in cases:
        marks, command = re.fullmatch(r"([!~]*) ?(.*)", case).groups()
        shell = ["timeout", "30", "bash", "-o", "pipefail", "-c", f'k() {{ kubectl "$@"; }}; {command}']
        done = subprocess.run(shell, cwd=home, env=environment, input=b"", capture_output=True, check=False)
        text = done.stdout.decode() + ("" if "~" in marks else "\nstderr: " + done.stderr.decode())
        for pattern, replacement in VOLATILE.items():
            text = re.sub(pattern, replacement, text)
        # Two clients that fail alike must not pass a case that is meant to succeed.
        if bool(done.returncode) != ("!" in marks):
            text += f"\nunexpected exit code in {name}: {done.stderr.decode()}"
        outcomes.append([*text.splitlines(), f"exit {done.returncode}"])
    return outcomes


def compare(title, cases, expected, actual):
    different = [row for row in zip(cases, expected, actual, strict=True) if row[1] != row[2]]
    for case, stock, ours in different:
        print(f"FAILED ({title}) {case}", *list(difflib.unified_diff(stock, ours, n=0, lineterm=""))[3:], sep="\n")
    print(f"{title}: {len(cases) - len(different)} of {len(cases)} command lines match stock kubectl")
    return len(different)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", nargs="?", type=Path, default=DEFAULT_PROGRAMS)
    parser.add_argument("--stock", type=Path, help="directory with stock kubectl and kube-apiserver")
    arguments = parser.parse_args()
    stock = (arguments.stock or servers.stock_programs()).resolve()
    nginx = servers.conda("nginx", "nginx")
    isolate()
    cases = [line for line in (HERE / "cases.txt").read_text().splitlines() if line and line[0] != "#"]
    with Cluster(arguments.programs) as cluster, ThreadPoolExecutor(2) as pool:
        cluster.start_server(1)
        servers.start_stock(cluster, stock)
        servers.start_nginx(cluster, nginx)
        ours = cluster.programs
        runs = [(stock, servers.CORTEN), (ours, servers.CORTEN), (ours, servers.PREFIXED)]
        runs += [(stock, servers.STOCK), (ours, servers.STOCK)]
        transcripts = pool.map(lambda number: transcript(number, *runs[number], cases), range(len(runs)))
        expected = next(transcripts)
        failed = compare("Corten", cases, expected, next(transcripts))
        failed += compare("nginx", cases, expected, next(transcripts))
        failed += compare("stock server", cases, next(transcripts), next(transcripts))
        failed += connections.check_all(cluster.programs / "kubectl", stock / "kubectl")
    passed = 3 * len(cases) + len(connections.CHECKS) - failed
    print(f"test result: {'FAILED' if failed else 'ok'}. {passed} passed; {failed} failed")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
