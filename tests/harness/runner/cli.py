"""Runs the test suites: those of the default tier, or the named ones. Installs their needs first."""

import argparse
import fcntl
import os
import signal
import sys

from . import plan
from .model import DEFAULT, Suite
from .needs import Provider
from .paths import LOGS, ROOT
from .report import Report, print_left_out
from .schedule import Scheduler

USAGE = "tests/run [--list | --all | SUITE... [-- ARGUMENT...]]"
EPILOG = """A suite whose needs cannot be met is left out. That is an error if the suite was named, or if CI=true.
CORTEN_BIN names a directory of programs to test instead of building them. See docs/testing.md."""
INTERRUPTED = 130


def main(table: list[Suite], words: list[str]) -> int:
    split = words.index("--") if "--" in words else len(words)
    options, arguments = parse(table, words[:split], has_arguments=split < len(words)), words[split + 1 :]
    if options.list:
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)
        width = max(len(suite.name) for suite in table)
        for suite in table:
            print(f"{suite.name:{width}}  {suite.tier:7}  {suite.description}")
        return 0
    if options.suites:
        suites = [suite for suite in table if suite.name in options.suites]
    else:
        suites = [suite for suite in table if options.all or suite.tier == DEFAULT]
    programs = ROOT / os.environ.get("CORTEN_BIN", "")
    if not programs.is_dir():
        sys.exit(f"error: CORTEN_BIN names {programs}, which is not a directory")
    try:
        LOGS.mkdir(parents=True, exist_ok=True)
        lock = (LOGS / "lock").open("w")
    except OSError as error:
        sys.exit(f"error: cannot write to {LOGS}: {error.strerror}; change its owner, or set CARGO_TARGET_DIR")
    with lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            print(f"error: another tests/run is using {LOGS.parent}", file=sys.stderr)
            return 1
        try:
            return run(suites, arguments, strict=bool(options.suites) or os.environ.get("CI") == "true")
        except KeyboardInterrupt:
            return INTERRUPTED


def parse(table: list[Suite], words: list[str], has_arguments: bool) -> argparse.Namespace:
    parser = argparse.ArgumentParser("tests/run", USAGE, __doc__, EPILOG, allow_abbrev=False)
    parser.add_argument("suites", nargs="*", metavar="SUITE", help="arguments after -- go to each named suite")
    parser.add_argument("--list", action="store_true", help="print the name, tier and description of every suite")
    parser.add_argument("--all", action="store_true", help="run the suites of all tiers")
    options = parser.parse_args(words)
    if options.list + options.all + bool(options.suites) > 1:
        parser.error("give only one of --list, --all and names of suites")
    if has_arguments and not options.suites:
        parser.error("arguments after -- need a named suite")
    if unknown := [name for name in options.suites if name not in {suite.name for suite in table}]:
        parser.error(f"unknown suite {', '.join(unknown)}; tests/run --list prints the names")
    return options


def run(suites: list[Suite], arguments: list[str], strict: bool) -> int:
    report, provider = Report(suites), Provider()
    runnable: dict[Suite, tuple[str, ...]] = {}
    left_out: dict[str, list[str]] = {}
    for suite in suites:
        provision = provider.provide(plan.needs_of(suite))
        if provision.problem:
            left_out.setdefault(provision.problem, []).append(suite.name)
        else:
            runnable[suite] = provision.path
    if not runnable or (left_out and strict):
        print_left_out("Cannot run", left_out)
        print("\nerror: needs are unmet, so no suite was run", flush=True)
        return 1
    if left_out:
        report.progress(f"leaving out {len(suites) - len(runnable)} of {len(suites)} suites; the summary says why")

    jobs = plan.jobs(runnable, arguments)
    scheduler = Scheduler(len(os.sched_getaffinity(0)), report.started, report.ended)
    report.progress(f"logs are in {LOGS}")
    scheduler.run(jobs)
    succeeded = report.summarize(jobs, left_out)
    return INTERRUPTED if scheduler.interrupted else int(not succeeded)
