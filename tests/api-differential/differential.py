#!/usr/bin/env python3
"""Sends the same writes to Corten's API server and to stock's, and compares what they answer and store."""

import argparse
import base64
import itertools
import os
import random
import sys
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
import edits
import histories
import system_fields
from cases import fixed_cases
from catalog import Catalog
from corpus import REPOSITORY, crds_in_use, isolated, read_manifests
from definitions import install
from departures import DEPARTURES
from harness.api import Object
from harness.commands import run, say
from harness.control_plane import API_SERVER, STOCK, STOCK_TOOLS, ControlPlane
from harness.isolation import isolate
from harness.programs import absolute, add_programs, tool
from harness.results import Results
from lockstep import Lockstep, Result
from mutations import Generator
from report import Report
from scenario import CA_BUNDLE, WEBHOOK, Scenario, Step
from skew import FLAGS_FOR_1_36, GATES_FOR_1_34, SKEWS
from webhooks import MockWebhooks

# Each generator, and its share of --requests. `manifests` may end before its share does.
MODES: dict[str, tuple[Callable[[Generator], Iterator[Scenario]], int]] = {
    "manifests": (edits.manifests, 20),
    "edits": (edits.ordinary_edits, 25),
    "exotic": (edits.exotic_values, 20),
    "metadata": (system_fields.metadata, 8),
    "subresources": (system_fields.subresources, 6),
    "deletes": (system_fields.deletes, 4),
    "directives": (edits.directives, 5),
    "histories": (histories.histories, 12),
}
ALL_MODES = ["cases", *MODES, "versions"]
# Most threads wait: for a new second, or for a CRD.
THREADS = 16
# Through these plugins one scenario's objects would act on another's.
ADMISSION_OFF = """DefaultIngressClass DefaultStorageClass LimitRanger MutatingAdmissionPolicy Priority ResourceQuota
    ServiceAccount ValidatingAdmissionPolicy"""
STARTED = time.monotonic()
SAMPLE = {"seed": 1, "requests": 1200, "histories": 16, "shrink": 3}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add_programs(parser)
    add = parser.add_argument
    add("--seed", type=int, help="repeats the run that printed it, with the same options (default: random)")
    add("--requests", type=int, default=10_000, help="number of requests, besides `cases` and `versions`")
    add("--histories", type=int, default=200, help="number of histories in the mode `versions`")
    add("--only", action="append", choices=ALL_MODES, metavar="MODE", help=f"any of {', '.join(ALL_MODES)}")
    add("--corpus", action="append", type=absolute, default=[], metavar="DIR", help="adds the manifests in DIR")
    add("--stock", type=absolute, metavar="DIR", help="directory with another stock kube-apiserver")
    add("--control", action="store_true", help="PROGRAMS has a stock kube-apiserver too; tests the suite itself")
    add("--shrink", type=float, default=120, metavar="SECONDS", help="time for making the reproductions smaller")
    add("--sample", action="store_true", help="a short run with a fixed seed")
    if parser.parse_args().sample:
        parser.set_defaults(**SAMPLE)
    return parser.parse_args()


def start_servers(plane: ControlPlane, arguments: argparse.Namespace, webhooks: MockWebhooks) -> Lockstep:
    stock, off = arguments.stock or tool("kubernetes"), f"--disable-admission-plugins={','.join(ADMISSION_OFF.split())}"

    def is_1_34(programs: Path) -> bool:
        return " v1.34." in run(programs / API_SERVER, "--version")

    def stock_flags(programs: Path) -> list[str]:
        gates = ",".join(f"{gate}=true" for gate in GATES_FOR_1_34.split())
        return [off, f"--feature-gates={gates}"] if is_1_34(programs) else [off, *FLAGS_FOR_1_36]

    # Stock then spends less of the run collecting garbage.
    os.environ["GOGC"] = "300"
    plane.start_stock_server(*stock_flags(stock), programs=stock)
    if arguments.control:
        plane.start_stock_server(*stock_flags(plane.programs), "--etcd-prefix=/b", programs=plane.programs, number=1)
    else:
        plane.start_server(1, off)
    constants = {WEBHOOK: webhooks.url, CA_BUNDLE: base64.b64encode(plane.authority.certificate.read_bytes()).decode()}
    return Lockstep(plane.api(STOCK), plane.api(1), constants, DEPARTURES + (SKEWS if is_1_34(stock) else []))


def install_crds(lockstep: Lockstep, pool: ThreadPoolExecutor, crds: list[Object], report: Report) -> Iterator[Object]:
    """Yields those that both servers serve."""
    crds = [crd for crd in crds if any(version.get("served") for version in crd["spec"].get("versions", ()))]
    scenarios = [Scenario("manifests", crd["metadata"]["name"], install(crd)) for crd in crds]
    for crd, results in zip(crds, pool.map(lambda one: lockstep.attempt(one, keep=True), scenarios), strict=True):
        report.add(results)
        if results[-1].step.until and results[-1].is_accepted and not results[-1].difference:
            yield crd


def creation(catalog: Catalog, manifest: Object) -> Step:
    url = f"{catalog.kind(manifest).url}/{manifest['metadata']['name']}"
    return Step("apply", f"{url}?fieldManager=a&dryRun=All", manifest)


def generate(generator: Generator, arguments: argparse.Namespace, seed: int) -> Iterator[Scenario]:
    """Each mode has its own random sequence, so --only repeats the start of a larger run."""
    selected = arguments.only or ALL_MODES
    if "cases" in selected:
        yield from fixed_cases()
    if "versions" in selected:
        generator.random.seed(f"{seed} versions")
        yield from itertools.islice(histories.versions(generator), arguments.histories)
    modes, left = {mode: entry for mode, entry in MODES.items() if mode in selected}, arguments.requests
    shares = sum(share for _, share in modes.values())
    for mode, (scenarios, share) in modes.items():
        generator.random.seed(f"{seed} {mode}")
        goal, shares = left - left * share // shares, shares - share
        for scenario in scenarios(generator):
            if left <= goal:
                break
            left -= len(scenario.steps)
            yield scenario


def run_all(lockstep: Lockstep, pool: ThreadPoolExecutor, scenarios: Iterable[Scenario]) -> Iterator[list[Result]]:
    """Unlike `pool.map`, generates only a little ahead."""
    running: deque[Future[list[Result]]] = deque()
    for scenario in scenarios:
        running.append(pool.submit(lockstep.run, scenario))
        if len(running) > 20 * THREADS:
            yield running.popleft().result()
    yield from (future.result() for future in running)


def elapsed() -> str:
    return f"{time.monotonic() - STARTED:.0f} s ({time.process_time():.0f} s of CPU time in the suite itself)"


def main() -> None:
    arguments = parse_arguments()
    isolate(*STOCK_TOOLS)
    seed = random.randrange(10**9) if arguments.seed is None else arguments.seed
    say(f"seed {seed}")
    manifests, report = read_manifests(*REPOSITORY, *arguments.corpus), Report()
    with (
        Results() as results,
        ControlPlane(arguments.programs) as plane,
        MockWebhooks() as webhooks,
        ThreadPoolExecutor(THREADS) as pool,
    ):
        lockstep = start_servers(plane, arguments, webhooks)
        catalog = Catalog(plane.api(STOCK))
        for crd in install_crds(lockstep, pool, crds_in_use(manifests), report):
            catalog.add_crd(crd)
        manifests = [isolated(one) for one in manifests if catalog.serves(one)]
        validity = pool.map(lambda one: lockstep.stock_accepts(creation(catalog, one)), manifests)
        valid = list(itertools.compress(manifests, validity))
        generator = Generator(catalog, manifests, valid)
        say(f"{len(manifests)} manifests, {len(valid)} of them valid, after {elapsed()}")
        for outcome in run_all(lockstep, pool, generate(generator, arguments, seed)):
            report.add(outcome)
            plane.assert_running()
        say(f"{report.table()}\n")
        deadline = time.monotonic() + arguments.shrink
        for example in pool.map(lambda one: lockstep.shrink(one, deadline), report.worst_first()):
            say(f"{report.describe(example)}\n")
        for verdict, is_met in report.verdicts().items():
            say(f"{'ok' if is_met else 'FAILED'} {verdict}")
            results.count(is_met, not is_met)
        say(f"seed {seed}, {elapsed()}")


if __name__ == "__main__":
    main()
