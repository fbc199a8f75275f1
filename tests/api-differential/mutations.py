"""Random values for a schema, changes to a manifest, and the requests that make such a change."""

import json
import random
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from catalog import Catalog, Field
from harness.api import Object
from scenario import ABSENT, FieldPath, Step, dotted, edited

LARGEST_BASE_BYTES = 9000
BY_FORMAT: dict[str, list[Any]] = {
    "byte": ["YWJj"],
    "date-time": ["2024-05-06T07:08:09Z"],
    "int-or-string": [1, "25%", "http"],
}
BY_TYPE: dict[str, list[Any]] = {
    "boolean": [True, False],
    "integer": [0, 1, 2, 30, 8080],
    "number": [0.5, 2],
    "string": ["abc", "x-1", "example.com/x", "/data", "10s"],
}
QUANTITIES = ["1", "500m", "2Gi", "1024Mi", 3]
BLANKS = {"object": {}, "array": [], "integer": 0, "boolean": False}
ODD_STRINGS = ["a" * 64, "a" * 254, "*", "a..b", "0", "1d", "a/b/c", "1e3", "::1", "01.2.3.4", "{{ x }}"]
ODD_NUMBERS = [0, -1, 65536, 2**31, 2**63, -(2**31), 1e30]
# The operations of an ordinary edit. The others make exotic values.
ORDINARY = {"add", "add-key", "append", "change", "drop", "reverse"}
# Scenarios would compete for valid values, so these get only invalid ones, which are exotic.
NODE_PORTS = {"healthCheckNodePort", "nodePort"}
# The mode `metadata` writes these.
SYSTEM_METADATA = {
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "generateName",
    "generation",
    "managedFields",
    "namespace",
    "resourceVersion",
    "selfLink",
    "uid",
}


@dataclass(frozen=True)
class Mutation:
    operation: str
    field: Field
    # The new values to choose from. Without any, a random one fits the field's schema.
    choices: tuple[Any, ...] = ()


class Generator:
    def __init__(self, catalog: Catalog, manifests: list[Object], valid: list[Object]) -> None:
        """Changes start from `valid`, those of the manifests that stock accepts."""
        self.catalog, self.random = catalog, random.Random()
        self.manifests = manifests
        self.bases: dict[str, list[Object]] = defaultdict(list)
        # The values that real manifests have, by `place`.
        known: dict[str, dict[str, Any]] = defaultdict(dict)
        for manifest in (one for one in valid if len(json.dumps(one)) < LARGEST_BASE_BYTES):
            self.bases[manifest["kind"]].append(manifest)
            for field in catalog.fields(manifest):
                known[place(field)][json.dumps(field.value)] = field.value
        self.known = {key: list(values.values()) for key, values in known.items()}
        self.weights = [len(json.dumps(group)) ** 0.4 for group in self.bases.values()]

    def base(self, must_be_stored: bool = False) -> Object:
        """A manifest to start from. Kinds with many or large manifests are somewhat likelier."""
        while True:
            base = self.random.choice(self.random.choices(list(self.bases.values()), self.weights)[0])
            if self.catalog.kind(base).is_stored or not must_be_stored:
                return base

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def value(self, field: Field, depth: int = 0) -> Any:
        """A plausible value."""
        schema, pick = field.schema, self.random.choice

        def child(key: str | int) -> Any:
            return self.value(self.catalog.field(field, key, None), depth + 1)

        if schema.get("enum"):
            return pick(schema["enum"])
        if schema.get("name") == "MicroTime":
            return "2024-05-06T07:08:09.000000Z"
        if place(field) in self.known and self.chance(0.8):
            return pick(self.known[place(field)])
        if properties := schema.get("properties"):
            share = 1.5 / len(properties) if depth < 3 else 0
            names = [name for name in properties if is_editable(field, name) and name not in NODE_PORTS]
            return {name: child(name) for name in names if name in schema.get("required", ()) or self.chance(share)}
        if schema.get("type") == "array":
            return [child(0)]
        if schema.get("type") == "object":
            return {pick(["cpu", "memory", "key"]): child("*")} if schema.get("additionalProperties") else {}
        return pick(BY_FORMAT.get(schema.get("format", "")) or BY_TYPE.get(schema.get("type", ""), QUANTITIES))

    def new_value(self, mutation: Mutation) -> Any:
        return self.random.choice(mutation.choices) if mutation.choices else self.value(mutation.field)

    def mutations(self, base: Object) -> Iterator[Mutation]:
        for field in self.catalog.fields(base):
            if field.path[0] == "status":
                continue
            if field.path != ("metadata",):
                yield from (
                    Mutation(name, field, tuple(choices)) for name, choices in replacements(field.value).items()
                )
                if field.schema.get("type") or not isinstance(field.value, dict | list):
                    yield Mutation("change", field)
            yield from self.additions(field)

    def additions(self, parent: Field) -> Iterator[Mutation]:
        if isinstance(parent.value, list) and parent.schema:
            yield Mutation("append", self.catalog.field(parent, len(parent.value), None))
        if not isinstance(parent.value, dict):
            return
        for name in parent.schema.get("properties", ()):
            if name not in parent.value and is_editable(parent, name):
                field = self.catalog.field(parent, name, None)
                yield Mutation("add-node-port" if name in NODE_PORTS else "add", field)
                yield Mutation("add-blank", field, (None, BLANKS.get(field.schema.get("type", ""), "")))
        if parent.schema.get("additionalProperties"):
            yield Mutation("add-key", self.catalog.field(parent, "added", None))

    def request(self, verb: str, url: str, base: Object, mutation: Mutation) -> Step:
        """The verb `apply-part` applies only the changed field, as a second manager would."""
        path, new = mutation.field.path, self.new_value(mutation)
        title = f"{mutation.operation} {dotted(path)}"
        if verb == "PUT":
            return Step(verb, url, edits=((path, new),), title=title)
        if verb == "json":
            pointer = "".join("/" + str(key).replace("~", "~0").replace("/", "~1") for key in path)
            is_added = mutation.operation.startswith(("add", "append"))
            change = {"op": "remove"} if new == ABSENT else {"op": "add" if is_added else "replace", "value": new}
            return Step(verb, url, [change | {"path": pointer}], title=title)
        if verb in ("POST", "apply"):
            return Step(verb, url, edited(base, path, new), title=title)
        body = self.partial(verb, base, self.catalog.kind(base).schema, path, new)
        if verb == "apply-part":
            verb, body = "apply", body | identity(base) | {"metadata": body.get("metadata", {}) | name_of(base)}
        return Step(verb, url, body, title=title)

    def partial(self, verb: str, value: Any, schema: Object, path: FieldPath, new: Any) -> Any:
        """The smallest patch or applied configuration that puts `new` at `path`."""
        if not path:
            return None if new == ABSENT else new
        key, child = path[0], self.catalog.child(schema, path[0])
        if isinstance(key, str):
            if verb == "apply-part" and schema.get("x-kubernetes-map-type") == "atomic":
                return edited(value, path, new)
            return {key: self.partial(verb, value.get(key) if isinstance(value, dict) else None, child, path[1:], new)}
        keys, item = list_keys(verb, schema), value[key] if key < len(value) else {}
        if not keys or not isinstance(item, dict):
            return edited(value, path, new)
        named = {name: item[name] for name in keys if name in item}
        if len(path) > 1:
            return [named | self.partial(verb, item, child, path[1:], new)]
        return [new] if new != ABSENT else [named | {"$patch": "delete"}] if verb == "strategic" else []


def place(field: Field) -> str:
    return f"{field.name} {field.schema.get('type')}"


def is_editable(parent: Field, name: str) -> bool:
    return parent.schema.get("name") != "ObjectMeta" or name not in SYSTEM_METADATA


def list_keys(verb: str, schema: Object) -> list[str]:
    """The fields by which this verb identifies an item of the list."""
    if verb == "strategic":
        return [schema["x-kubernetes-patch-merge-key"]] if "x-kubernetes-patch-merge-key" in schema else []
    return list(schema.get("x-kubernetes-list-map-keys", ())) if verb == "apply-part" else []


def name_of(manifest: Object) -> Object:
    return {"name": manifest["metadata"]["name"]}


def identity(manifest: Object) -> Object:
    return {"apiVersion": manifest["apiVersion"], "kind": manifest["kind"], "metadata": name_of(manifest)}


def replacements(old: Any) -> dict[str, list[Any]]:
    """The values that each operation may put in the place of `old`."""
    found: dict[str, list[Any]] = {"drop": [ABSENT], "null": [None]}
    if isinstance(old, dict):
        found |= {"empty": [{}], "unknown-field": [old | {"typo": 1}], "type": [[], "x", [old]]}
    elif isinstance(old, list) and old:
        found |= {"empty": [[]], "duplicate": [[*old, item] for item in old], "type": [{}, old[0], [old]]}
        found |= {"reverse": [old[::-1]]} if len(old) > 1 else {}
    elif isinstance(old, bool):
        found |= {"type": [str(old).lower(), int(old)]}
    elif isinstance(old, int | float):
        found |= {"type": [str(old), old + 0.5, float(old)], "number": ODD_NUMBERS}
    elif isinstance(old, str):
        misspelled = [old.swapcase(), f"{old} ", f"{old}_x", f"-{old}", f"{old}\n", f"{old}é", f"../{old}"]
        found |= {"empty": [""], "type": [1, True, 1.5], "misspell": misspelled, "string": list(ODD_STRINGS)}
    return found
