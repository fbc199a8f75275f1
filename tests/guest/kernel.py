#!/usr/bin/env python3
"""Runs kube-proxy's packet tests in one Debian 13 guest without a network, for its WireGuard module and its newer
nftables. Needs root."""

import argparse
import re
import shutil
import sys
import tempfile
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness import guest
from harness.commands import run
from harness.programs import ROOT, absolute
from harness.results import Results

BUILD = "cargo test --locked -p kube-proxy --test privileged --no-run --message-format=json"
SCRIPT = """
export PATH=/mnt:/usr/sbin:/usr/bin
uname -r
nft --version
CORTEN_OVERLAY=wireguard tests --color never overlay &&
  tests --color never overlay namespaces --skip cleanup && echo GUEST PASSED
"""

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("test_program", nargs="?", type=absolute, help="by default, builds kube-proxy's privileged tests")
program = parser.parse_args().test_program
with Results() as results, tempfile.TemporaryDirectory() as work:
    guest.AMD64.prepare()
    program = program or re.findall(r'"executable":"([^"]*/deps/[^"]*)"', run(BUILD, cwd=ROOT, timeout=7200))[-1]
    (media := Path(work, "media")).mkdir()
    run("strip", "-o", media / "tests", program)
    shutil.copy(run("command -v wg").strip(), media)
    print(console := guest.run_in_new_guest(media, SCRIPT))
    assert "GUEST PASSED" in console
    results.count(sum(map(int, re.findall(r"test result: ok. (\d+) passed", console))), 0)
