#!/usr/bin/env python3
"""Runs scenarios against Corten's controllers, compares them with stock's recorded results, and checks invariants.

The scenarios and the harness are in controllers/. Needs root.
"""

import argparse
import re
import sys
from pathlib import Path

from cluster import isolate
from controllers import recordings, scenarios
from controllers.runner import Options, run_all
from servers import stock_programs

SAMPLE_SEEDS = 5


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="directory with Corten's daemons and check-invariants")
    parser.add_argument("--only", metavar="REGEX", default="", help="run scenarios whose SUBJECT/NAME matches")
    parser.add_argument("--seeds", metavar="N", type=int, help="number of seeded scenarios (default: 25)")
    parser.add_argument("--servers", type=int, choices=[1, 3], default=1, help="number of Corten's API servers")
    parser.add_argument("--sample", action="store_true", help="run the scenarios that CI runs")
    parser.add_argument("--record", action="store_true", help="run stock Kubernetes and rewrite its recordings")
    parser.add_argument("--checker", metavar="PATH", type=Path, help="default: PROGRAMS/check-invariants")
    parser.add_argument("--jobs", metavar="N", type=int, default=16, help="scenarios at once (default: 16)")
    parser.add_argument("--keep", metavar="DIR", type=Path, help="copy the logs and watch events there")
    return parser.parse_args()


def select(arguments):
    seeds = arguments.seeds
    if seeds is None:
        seeds = SAMPLE_SEEDS if arguments.sample else 25
    return [
        scenario
        for scenario in scenarios.load(seeds)
        if re.search(arguments.only, f"{scenario.subject}/{scenario.name}")
        and (scenario.sample or not arguments.sample)
        and not (arguments.record and scenario.midpoint_restart)
    ]


def main():
    arguments = parse_arguments()
    selected = select(arguments)
    if not selected:
        sys.exit("error: no scenario is selected")
    options = Options(
        programs=(stock_programs() if arguments.record else arguments.programs).resolve(),
        is_stock=arguments.record,
        servers=1 if arguments.record else arguments.servers,
        checker=(arguments.checker or arguments.programs / "check-invariants").resolve(),
        jobs=arguments.jobs,
        keep=arguments.keep and arguments.keep.resolve(),
    )
    if not options.checker.is_file():
        sys.exit(f"error: {options.checker} does not exist; build the workspace or pass --checker")
    isolate()

    results = run_all(selected, options, {} if arguments.record else recordings.load())
    failed = {name: result for name, result in results.items() if result.violations or result.difference}
    for name, result in failed.items():
        print(f"FAILED {name}", *result.violations[:5], *result.difference, sep="\n    ")
    print(f"test result: {'FAILED' if failed else 'ok'}. {len(results) - len(failed)} passed; {len(failed)} failed")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
