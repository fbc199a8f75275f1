"""Finds and classifies the differences between two answers."""

import enum
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from scenario import ABSENT, FieldPath, dotted
from session import REWRITTEN, UNCHANGED, Answer


class Outcome(enum.IntEnum):
    """The worst comes first."""

    # Stock's answer is not the one that a fixed case was written for.
    UNEXPECTED = enum.auto()
    UNANSWERED = enum.auto()
    STORED = enum.auto()
    REFUSED = enum.auto()
    ACCEPTED = enum.auto()
    CODE = enum.auto()
    CAUSES = enum.auto()
    WARNINGS = enum.auto()
    # Stock writes an identical object, and Corten does not. The first update of a Job or a PersistentVolumeClaim
    # does that, because reading them adds defaults to what their creation stored.
    SPARED_WRITE = enum.auto()
    WORDING = enum.auto()

    @property
    def affects_storage(self) -> bool:
        return self <= Outcome.ACCEPTED


@dataclass(frozen=True)
class Difference:
    outcome: Outcome
    # Equal for differences that probably have one cause.
    signature: str
    stock: str
    corten: str
    # The field, if the objects differ.
    path: str = ""


def differences(stock: Answer, corten: Answer) -> Iterator[Difference]:
    """The worst comes first."""
    said = summary(stock), summary(corten)
    if stock.code and not corten.code:
        yield Difference(Outcome.UNANSWERED, gist(corten), *said)
    elif stock.is_success and not corten.is_success:
        yield Difference(Outcome.REFUSED, f"{corten.code} {gist(corten)}", *said)
    elif corten.is_success and not stock.is_success:
        yield Difference(Outcome.ACCEPTED, f"{stock.code} {gist(stock)}", *said)
    elif stock.is_success:
        yield from object_differences(stock, corten)
        if stock.code != corten.code:
            yield Difference(Outcome.CODE, f"{stock.code}, here {corten.code}", *said)
    elif stock.code != corten.code:
        yield Difference(Outcome.CODE, f"{stock.code}, here {corten.code}: {gist(stock)}", *said)
    elif (expected := causes(stock)) != (actual := causes(corten)):
        only = [f"-{cause}" for cause in expected - actual] + [f"+{cause}" for cause in actual - expected]
        signature = " ".join(sorted({f"{cause[0]}{tail(cause[1:])}" for cause in only}))[:100]
        yield Difference(Outcome.CAUSES, signature, f"{said[0]} {sorted(expected)}", f"{said[1]} {sorted(actual)}")
    elif words(stock) != words(corten):
        yield Difference(Outcome.WORDING, gist(stock), *said)
    if stock.is_success == corten.is_success and stock.warnings != corten.warnings:
        missing, extra = (
            [one for one in a.warnings if one not in b.warnings] for a, b in ((stock, corten), (corten, stock))
        )
        signature = generalized(
            "".join((missing + extra)[:1]).replace('\\"', "'").replace('"', "").removeprefix("299 - ")
        )
        yield Difference(Outcome.WARNINGS, signature, " ".join(missing), " ".join(extra))


def object_differences(stock: Answer, corten: Answer) -> Iterator[Difference]:
    def shape(value: Any) -> str:
        is_telling = value in (None, "", [], {}) or str(value).startswith("<")
        return json.dumps(value) if is_telling else type(value).__name__

    # Other differences cause those of the resourceVersion and of managedFields.
    found = changes(stock.body, corten.body, ())
    for path, expected, actual in sorted(
        found, key=lambda one: ("resourceVersion" in one[0], "managedFields" in one[0])
    ):
        place = tail(dotted(path))
        if "managedFields" in path:
            below = path[path.index("managedFields") + 2 :]
            place = f"managedFields {below[-1] if len(below) == 1 else 'field' if below else 'entry'}"
        signature = f"{place}: {shape(expected)}, here {shape(actual)}"
        outcome = Outcome.SPARED_WRITE if (expected, actual) == (REWRITTEN, UNCHANGED) else Outcome.STORED
        if path == ("metadata", "continue") and {expected, actual} == {"", ABSENT}:
            outcome = Outcome.WORDING
        yield Difference(outcome, signature, json.dumps(expected), json.dumps(actual), dotted(path))


def changes(expected: Any, actual: Any, path: FieldPath) -> Iterator[tuple[FieldPath, Any, Any]]:
    if isinstance(expected, dict) and isinstance(actual, dict):
        for key in sorted(expected.keys() | actual.keys()):
            yield from changes(expected.get(key, ABSENT), actual.get(key, ABSENT), (*path, key))
    elif isinstance(expected, list) and isinstance(actual, list) and len(expected) == len(actual):
        if expected != actual and all(item in actual for item in expected):
            yield (*path, "<order>"), expected, actual
        else:
            for index, pair in enumerate(zip(expected, actual, strict=True)):
                yield from changes(*pair, (*path, index))
    elif expected != actual or isinstance(expected, bool) != isinstance(actual, bool):
        yield path, expected, actual


def message(answer: Answer) -> str:
    return without_noise(str(answer.body.get("message", answer.body.get("text", ""))))


def without_noise(text: str) -> str:
    """Stock quotes the resourceVersion, or the whole patched object, and numbers CEL's types at random."""
    return re.sub(r'(Invalid value: )"\{.*\}"(?=: )|(selfType|in record \()\d+', r"\1\2_", text, flags=re.DOTALL)


def summary(answer: Answer) -> str:
    return str(answer.code) if answer.is_success else f"{answer.code} {message(answer)}"


def words(answer: Answer) -> list[str]:
    """Stock lists some errors in the random order of a Go map."""
    return sorted(re.findall(r"[^\s,\[\]]+", message(answer)))


def cause_list(answer: Answer) -> list[dict[str, str]]:
    return list((answer.body.get("details") or {}).get("causes") or [])


def causes(answer: Answer) -> set[str]:
    found = {f"{cause.get('field', '')}:{cause.get('reason', '')}" for cause in cause_list(answer)}
    return found | {f"reason:{answer.body.get('reason', '')}"}


def gist(answer: Answer) -> str:
    """The first error, without its values."""
    first = (cause_list(answer) or [{}])[0]
    field = (
        f" at {tail(first['field'])}" if first.get("field") and first.get("reason") != "FieldManagerConflict" else ""
    )
    return generalized(without_noise(first.get("message", "")) or message(answer)) + field


def generalized(text: str) -> str:
    text = re.sub(r"\{.*\}|\(.*\)|\"[^\"]*\"|'[^']*'", "_", text.split("\n")[0])
    return re.sub(r"map\[.*|\S+\.\S+|\d+", "_", text)[:80]


def tail(path: str) -> str:
    return ".".join(re.sub(r"\[.*?\]+", "[]", path).split(".")[-2:])
