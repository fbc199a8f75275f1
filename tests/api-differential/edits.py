"""The modes that send manifests as they are, or with one change."""

import itertools
from collections import Counter
from collections.abc import Iterator
from typing import Any

from catalog import Field
from harness.api import Object
from mutations import ORDINARY, Generator, Mutation, list_keys
from scenario import NAME, Scenario, Step, dotted, edited

STEPS_PER_BASE = 20
# A field that stands for the fields below it, so that they join the merge keys of a list item.
SPLICE = "<splice>"


def object_url(generator: Generator, manifest: Object) -> str:
    return f"{generator.catalog.kind(manifest).url}/{manifest['metadata']['name']}"


def setup(generator: Generator, base: Object) -> Step:
    dry_run = "" if generator.catalog.kind(base).is_stored else "&dryRun=All"
    return Step("apply", f"{object_url(generator, base)}?fieldManager=a{dry_run}", base, is_setup=True)


def manifests(generator: Generator) -> Iterator[Scenario]:
    """Each manifest once: created, applied, applied again and replaced. Kinds take turns."""
    by_kind: dict[str, list[Object]] = {}
    for manifest in generator.random.sample(generator.manifests, len(generator.manifests)):
        by_kind.setdefault(manifest["kind"], []).append(manifest)
    for manifest in filter(None, itertools.chain(*itertools.zip_longest(*by_kind.values()))):
        kind, url = generator.catalog.kind(manifest), object_url(generator, manifest)
        steps = [Step("POST", f"{kind.url}?dryRun=All&fieldValidation=Strict", manifest), setup(generator, manifest)]
        if kind.is_stored:
            steps += [
                Step("apply", f"{url}?fieldManager=a", manifest, title="apply again", is_delayed=True),
                Step("apply", f"{url}?fieldManager=b&dryRun=All", manifest, title="apply as another manager"),
                Step("PUT", url, edits=((("kind",), kind.name),), title="update without a change"),
                Step("merge" if kind.is_custom else "strategic", url, manifest, title="patch with the manifest"),
                Step("PUT", f"{url}?dryRun=All", manifest, title="replace"),
                Step("GET", url),
            ]
        yield Scenario("manifests", kind.name, steps)


def ordinary_edits(generator: Generator) -> Iterator[Scenario]:
    return single_changes(generator, "edits", is_ordinary=True)


def exotic_values(generator: Generator) -> Iterator[Scenario]:
    return single_changes(generator, "exotic", is_ordinary=False)


def single_changes(generator: Generator, mode: str, is_ordinary: bool) -> Iterator[Scenario]:
    """Dry runs of changes to one stored object. Changes that the run has made least often come first."""
    made: Counter[tuple[str, str]] = Counter()
    while True:
        base = generator.base()
        mutations = [one for one in generator.mutations(base) if (one.operation in ORDINARY) == is_ordinary]
        mutations.sort(key=lambda one: made[one.operation, one.field.name] + 2 * generator.random.random())
        made.update((one.operation, one.field.name) for one in mutations[:STEPS_PER_BASE])
        steps = [dry_run(generator, base, mutation) for mutation in mutations[:STEPS_PER_BASE]]
        yield Scenario(mode, base["kind"], [setup(generator, base), *steps])


def dry_run(generator: Generator, base: Object, mutation: Mutation) -> Step:
    kind, pick = generator.catalog.kind(base), generator.random.choice
    query = "?dryRun=All&fieldManager="
    if not kind.is_stored or generator.chance(0.3):
        new = edited(base, ("metadata", "name"), f"{NAME}-new") if kind.is_stored else base
        verb, url = pick([("POST", kind.url), ("POST", kind.url), ("apply", object_url(generator, new))])
        return generator.request(verb, f"{url}{query}a", new, mutation)
    # Applying only a removal means sending a null, which is no ordinary edit.
    partial = ["apply-part"] * 2 * (mutation.operation != "drop")
    verb = pick(["PUT", "PUT", "json", "apply", "apply", *partial, *kind.merge_verbs, kind.merge_verbs[-1]])
    manager = pick(["b", "b&force=true"]) if verb == "apply-part" else "a"
    return generator.request(verb, f"{object_url(generator, base)}{query}{manager}", base, mutation)


def directives(generator: Generator) -> Iterator[Scenario]:
    """Strategic merge patches with directives, in the places where they belong and in others."""
    while True:
        base = generator.base(must_be_stored=True)
        kind, steps = generator.catalog.kind(base), [setup(generator, base)]
        fields = [one for one in generator.catalog.fields(base) if one.value and isinstance(one.value, dict | list)]
        if kind.is_custom or not fields:
            continue
        weights = [5 if "x-kubernetes-patch-strategy" in field.schema else 1 for field in fields]
        for field in generator.random.choices(fields, weights, k=min(STEPS_PER_BASE, 2 * len(fields))):
            is_list = isinstance(field.value, list) and isinstance(field.path[-1], str)
            choices = list_directives(generator, field) if is_list else map_directives(generator, field)
            title, new = generator.random.choice(list(choices.items()))
            parent = field.path[:-1] if is_list else field.path
            patch = spliced(generator.partial("strategic", base, kind.schema, (*parent, SPLICE), new))
            url = f"{object_url(generator, base)}?dryRun=All"
            steps.append(Step("strategic", url, patch, title=f"{title} at {dotted(field.path)}"))
        yield Scenario("directives", kind.name, steps)


def spliced(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: spliced(field) for key, field in value.items() if key != SPLICE} | value.get(SPLICE, {})
    return [spliced(item) for item in value] if isinstance(value, list) else value


def map_directives(generator: Generator, field: Field) -> dict[str, Any]:
    old = field.value if isinstance(field.value, dict) else {}
    some = {key: value for key, value in old.items() if generator.chance(0.7)}
    return {
        "$patch: replace": some | {"$patch": "replace"},
        "$patch: delete": some | {"$patch": "delete"},
        "$patch: merge": some | {"$patch": "merge"},
        "$patch: unknown": some | {"$patch": generator.random.choice(["other", 1, None])},
        "$retainKeys": some | {"$retainKeys": sorted(some)},
        "$retainKeys alone": {"$retainKeys": sorted(some)},
        "$retainKeys that omits a field": old | {"$retainKeys": sorted(some)},
        "$retainKeys of another type": some | {"$retainKeys": "name"},
    }


def list_directives(generator: Generator, field: Field) -> dict[str, Any]:
    """Patches for the map that has this list."""
    name, old, keys = str(field.path[-1]), field.value, list_keys("strategic", field.schema)
    new = generator.value(generator.catalog.field(field, 0, None))
    shuffled = generator.random.sample([*old, new], len(old) + 1)
    order = f"$setElementOrder/{name}"

    def named(items: list[Any]) -> list[Any]:
        return [{key: item.get(key) for key in keys} if keys and isinstance(item, dict) else item for item in items]

    deleted = [(item if isinstance(item, dict) else {}) | {"$patch": "delete"} for item in named(old[:1])]
    return {
        "$patch: replace": {name: [*shuffled[1:], {"$patch": "replace"}]},
        "$patch: delete": {name: deleted},
        "$patch: delete without a key": {name: [{"$patch": "delete"}]},
        "$patch: delete, then add": {name: [*deleted, old[0]]},
        "$patch: merge": {name: [new, {"$patch": "merge"}]},
        "$setElementOrder alone": {order: named(old[::-1])},
        "$setElementOrder with a new item": {order: named(shuffled), name: [new]},
        "$setElementOrder of some items": {order: named(shuffled[1:]), name: shuffled[-1:]},
        "$setElementOrder with a deletion": {order: named(old[1:]), name: deleted},
        "$setElementOrder that contradicts": {order: named(shuffled), name: shuffled[::-1]},
        "$deleteFromPrimitiveList": {f"$deleteFromPrimitiveList/{name}": old[:1]},
        "$deleteFromPrimitiveList with a new item": {f"$deleteFromPrimitiveList/{name}": old[:1], name: [new]},
        "another order": {name: shuffled},
        "duplicates": {name: [new, old[0], new]},
    }
