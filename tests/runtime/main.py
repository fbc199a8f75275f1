"""Prepares the namespaces that `run` has created, and runs the named suites."""

import os
import sys
import unittest
from pathlib import Path

from node import WORK, run

if os.getppid() != 1 or "CGROUP_ROOT" not in os.environ:
    sys.exit("start this through tests/runtime/run")
for directory in ["/run", "/var/log", "/var/lib"]:
    run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", directory)
WORK.mkdir()
(WORK / "hosts").write_text("127.0.0.1 localhost registry.test\n")
(WORK / "resolv.conf").write_text("nameserver 127.0.0.1\n")
for name in ["hosts", "resolv.conf"]:
    run("mount", "--bind", WORK / name, Path("/etc") / name)
run("mount", "--make-rshared", "/")
run("hostname", "node")
run("ip", "link", "set", "lo", "up")
run("ip", "address", "add", "192.0.2.1/32", "dev", "lo")
for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
    del os.environ[name]

result = unittest.main(module=None, exit=False, warnings="ignore").result
failed = len(result.failures) + len(result.errors)
print(f"test result: {'FAILED' if failed else 'ok'}. {max(result.testsRun - failed, 0)} passed; {failed} failed")
sys.exit(bool(failed))
