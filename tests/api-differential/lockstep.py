"""Runs a scenario on both servers step by step, and shrinks one that shows a difference."""

import itertools
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from compare import Difference, Outcome, differences, summary
from harness.api import Api
from scenario import ABSENT, NAME, SUCCESS, FieldPath, Scenario, Step, children, edited, lookup
from session import Session
from skew import Exchange, Skew


@dataclass(frozen=True)
class Result:
    """Of the last step. The steps before it are those that may have changed the object."""

    scenario: Scenario
    is_accepted: bool
    difference: Difference | None
    # Whether an entry of skew.py or departures.py has explained a difference.
    is_skewed: bool

    @property
    def step(self) -> Step:
        return self.scenario.steps[-1]


class Lockstep:
    def __init__(self, stock: Api, corten: Api, constants: dict[str, str], skews: list[Skew]) -> None:
        self.apis, self.constants, self.skews = (stock, corten), constants, skews
        self.numbers = itertools.count()

    def run(self, scenario: Scenario) -> list[Result]:
        """Whether a write changes only a time in managedFields depends on the clock, so that is checked again."""
        results = self.attempt(scenario)
        if any(map(has_stock_timed_out, results)):
            results = self.attempt(scenario)
        if any(depends_on_clock(one) for one in results):
            steps = [replace(step, is_delayed=step.verb != "GET") for step in scenario.steps]
            return self.attempt(replace(scenario, steps=steps))
        return results

    def stock_accepts(self, step: Step) -> bool:
        return Session(self.apis[0], NAME, self.constants).run(step).is_success

    def attempt(self, scenario: Scenario, keep: bool = False) -> list[Result]:
        name = f"x{next(self.numbers):0{len(NAME) - 1}}"
        stock, corten = (Session(api, name, self.constants) for api in self.apis)
        results = list(self.compare_steps(scenario, stock, corten))
        if not keep:
            stock.clean_up()
            corten.clean_up()
        return results

    def compare_steps(self, scenario: Scenario, stock: Session, corten: Session) -> Iterator[Result]:
        """Ends where the stored objects part. A difference that the setup leaves behind counts only once."""
        earlier: list[Step] = []
        inherited: list[Difference] = []
        for step in scenario.steps:
            time.sleep(1.05 * step.is_delayed)
            expected, actual = stock.run(step), corten.run(step)
            found = [one for one in differences(expected, actual) if one not in inherited]
            if step.expect not in (None, SUCCESS if expected.is_success else expected.code):
                signature = f"{scenario.title}: stock should answer {step.expect}"
                found.append(Difference(Outcome.UNEXPECTED, signature, summary(expected), summary(actual)))
            exchange = Exchange(step, expected, actual, found, partial(stock.read, step))
            explained = [one for skew in self.skews if found for one in skew(exchange)]
            unexplained = [one for one in found if one not in explained]
            worst = min(unexplained, key=lambda one: one.outcome, default=None)
            yield Result(replace(scenario, steps=[*earlier, step]), expected.is_success, worst, found != unexplained)
            if step.is_setup and not (expected.is_success and actual.is_success):
                return
            if step.is_setup:
                inherited += [one for one in found if one.outcome == Outcome.STORED]
            elif step.is_write and any(one.outcome.affects_storage for one in found):
                return
            if step.until or (step.is_write and expected.is_success):
                earlier.append(step)

    def shrink(self, result: Result, deadline: float) -> Result:
        """Removes steps, and then fields, for as long as the last step shows the same difference."""

        def keep_if_same(steps: list[Step]) -> bool:
            nonlocal result
            if time.monotonic() > deadline:
                return False
            last = self.attempt(replace(result.scenario, steps=[replace(step, expect=None) for step in steps]))[-1]
            is_same = last.step.url == result.step.url and last.step.body == steps[-1].body and key(last) == key(result)
            result = last if is_same else result
            return is_same

        for step in reversed(result.scenario.steps[:-1]):
            # Without its first write, a scenario would be about an absent object.
            if not step.is_setup:
                keep_if_same([other for other in result.scenario.steps if other != step] or [step])
        pending: list[FieldPath] = [()]
        while pending and time.monotonic() < deadline:
            parent = pending.pop(0)
            bodies = [lookup(step.body, parent) for step in result.scenario.steps if is_shrinkable(step)]
            for name in reversed(dict.fromkeys(name for body in bodies for name, _ in children(body))):
                path = (*parent, name)
                if path in REQUIRED or not keep_if_same([without(step, path) for step in result.scenario.steps]):
                    pending.append(path)
        return result


REQUIRED: set[FieldPath] = {("apiVersion",), ("kind",), ("metadata",), ("metadata", "name")}


def has_stock_timed_out(result: Result) -> bool:
    return result.difference is not None and result.difference.stock.startswith("504 Timeout")


def depends_on_clock(result: Result) -> bool:
    one = result.difference
    is_version = one is not None and (one.outcome, one.path) == (Outcome.STORED, "metadata.resourceVersion")
    return is_version and not result.step.is_delayed


def key(result: Result) -> tuple[Outcome, str] | None:
    return (result.difference.outcome, result.difference.signature) if result.difference else None


def is_shrinkable(step: Step) -> bool:
    """A later step waits for a CRD or a webhook as it was written."""
    return isinstance(step.body, dict) and "fieldManager=setup" not in step.url and not step.until


def without(step: Step, path: FieldPath) -> Step:
    body: Any = step.body
    is_present = is_shrinkable(step) and lookup(body, path) != ABSENT
    return replace(step, body=edited(body, path, ABSENT)) if is_present else step
