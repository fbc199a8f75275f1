"""Scenarios: requests that go to both servers in order, and concern objects of their own."""

import copy
import json
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

# Each run of a scenario replaces this with a unique name of the same length, so scenarios can overlap and be repeated.
NAME = "x-sample"
# The object's current UID and resourceVersion, which differ between the servers.
UID, VERSION = "$UID", "$VERSION"
# The URL of the mock webhooks, and their CA bundle.
WEBHOOK, CA_BUNDLE = "$WEBHOOK", "$CA_BUNDLE"
# As a new value, removes the field or item.
ABSENT = "<absent>"
# As an expected status code, any that means success.
SUCCESS = 200
CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
PATCH_TYPES = {
    "apply": "application/apply-patch+yaml",
    "json": "application/json-patch+json",
    "merge": "application/merge-patch+json",
    "strategic": "application/strategic-merge-patch+json",
}

FieldPath = tuple[str | int, ...]


@dataclass(frozen=True)
class Step:
    # An HTTP method, a key of PATCH_TYPES, or WATCH for the events from the object's creation to its deletion.
    verb: str
    url: str
    # A string is sent as it is.
    body: Any = None
    # Instead of a body: reads the object, and sends it back with these values.
    edits: tuple[tuple[FieldPath, Any], ...] = ()
    accept: str = "application/json"
    title: str = ""
    # Sends an unchanged manifest that the next steps need.
    is_setup: bool = False
    # Waits for a new second first, since managedFields has times in whole seconds.
    is_delayed: bool = False
    # Repeats the request until the answer contains this text. Only that is compared.
    until: str = ""
    # Stock's status code, which shows that a fixed case still tests what it was written for.
    expect: int | None = None

    @property
    def is_write(self) -> bool:
        return self.verb not in ("GET", "WATCH") and "dryRun=All" not in self.url

    def __str__(self) -> str:
        edits = ", ".join(f"{dotted(path)} = {json.dumps(new)}" for path, new in self.edits)
        body = "" if self.body is None else self.body if isinstance(self.body, str) else json.dumps(self.body)
        request = f"{self.verb} {self.url} {f'the stored object with {edits}' if edits else body}".strip()
        return "(a second later) " * self.is_delayed + request + f" (until {self.until!r})" * bool(self.until)


@dataclass(frozen=True)
class Scenario:
    mode: str
    title: str
    steps: list[Step]


def edited(value: Any, path: FieldPath, new: Any) -> Any:
    """A copy with `new` at `path`. An index past the end of a list appends."""
    if not path:
        return new
    key = path[0]
    if isinstance(key, int):
        items = copy.copy(value) if isinstance(value, list) else []
        item = edited(items[key] if key < len(items) else None, path[1:], new)
        items[key : key + 1] = [] if item == ABSENT else [item]
        return items
    fields = value if isinstance(value, dict) else {}
    fields = fields | {key: edited(fields.get(key), path[1:], new)}
    return {name: field for name, field in fields.items() if field != ABSENT}


def lookup(value: Any, path: FieldPath) -> Any:
    for key in path:
        value = dict(children(value)).get(key, ABSENT)
    return value


def children(value: Any) -> Iterator[tuple[str | int, Any]]:
    if isinstance(value, dict):
        yield from value.items()
    elif isinstance(value, list):
        yield from enumerate(value)


def dotted(path: FieldPath) -> str:
    return "".join(f"[{key}]" if isinstance(key, int) else f".{key}" for key in path).lstrip(".")
