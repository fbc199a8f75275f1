"""The modes in which several managers write one object in turn, in one API version or in several."""

import json
from collections.abc import Iterator
from dataclasses import replace

from corpus import OWN, is_crd, isolated, read_manifests
from definitions import install
from edits import object_url
from harness.api import Object
from mutations import Generator, Mutation, identity
from scenario import NAME, Scenario, Step, dotted, edited, lookup
from system_fields import random_status

STEPS = 10
OPERATIONS = ["drop"] * 4 + ["change"] * 2 + ["add", "add-key", "append", "reverse", "empty", "null", "duplicate"]
VERBS = ["apply"] * 5 + ["apply-part"] * 2 + ["PUT", "patch", "status"]


def histories(generator: Generator) -> Iterator[Scenario]:
    while True:
        base = generator.base(must_be_stored=True)
        yield Scenario("histories", base["kind"], [first_write(generator, base), *writes(generator, [base], STEPS)])


def versions(generator: Generator) -> Iterator[Scenario]:
    """corpus/versions.yaml has one object of each kind in two versions. Other CRDs join if their schemas are equal."""
    own = read_manifests(OWN / "versions.yaml")
    crds = {one["spec"]["names"]["kind"]: one for one in own if is_crd(one)}
    families: dict[str, list[Object]] = {}
    for manifest in (one for one in own if generator.catalog.serves(one) and not is_crd(one)):
        families.setdefault(manifest["kind"], []).append(isolated(manifest))
    twins = [forms for group in generator.bases.values() for base in group if (forms := equal_forms(generator, base))]
    while True:
        for forms in [*families.values(), generator.random.choice(twins)]:
            steps = [first_write(generator, generator.random.choice(forms)), *writes(generator, forms, STEPS)]
            yield Scenario("versions", forms[0]["kind"], steps)
        name = generator.random.choice(list(crds))
        yield unserved_version(generator, crds[name], families[name])


def equal_forms(generator: Generator, base: Object) -> list[Object]:
    """The manifest in each version that has the same schema, if there are several."""
    own = generator.catalog.kind(base)
    kinds = [kind for kind in generator.catalog.kinds.values() if (kind.name, kind.schema) == (own.name, own.schema)]
    return [base | {"apiVersion": kind.api_version} for kind in kinds] if len(kinds) > 1 else []


def unserved_version(generator: Generator, crd: Object, forms: list[Object]) -> Scenario:
    """Halfway, the first version is no longer served. The scenario has a copy of the CRD, in a group of its own."""
    retired = edited(crd, ("spec", "versions", 0, "served"), False)
    first = Step("apply", f"{object_url(generator, forms[0])}?fieldManager=a", forms[0], is_setup=True)
    steps = [*install(crd), first, *writes(generator, forms, STEPS // 2)]
    steps += [*install(retired), *writes(generator, forms[1:], STEPS // 2)]

    def regrouped(text: str) -> str:
        return text.replace(crd["spec"]["group"], f"{NAME}.example")

    steps = [
        replace(step, url=regrouped(step.url), body=json.loads(regrouped(json.dumps(step.body)))) for step in steps
    ]
    return Scenario("versions", f"{forms[0]['kind']} with an unserved version", steps)


def first_write(generator: Generator, base: Object) -> Step:
    if generator.chance(0.3):
        return Step("POST", f"{generator.catalog.kind(base).url}?fieldManager=a", base, is_setup=True)
    return Step("apply", f"{object_url(generator, base)}?fieldManager=a", base, is_setup=True)


def writes(generator: Generator, forms: list[Object], count: int) -> Iterator[Step]:
    """Random writes in any of the object's forms, and then a read in each."""
    options = [(form, mutations_by_operation(generator, form)) for form in forms]
    for _ in range(count):
        yield random_write(generator, *generator.random.choice(options))
    yield from (Step("GET", object_url(generator, form)) for form in forms)


def mutations_by_operation(generator: Generator, base: Object) -> list[list[Mutation]]:
    found: dict[str, list[Mutation]] = {}
    for one in generator.mutations(base):
        # A null item is an exotic value; a null field is what a template leaves of an empty one.
        if one.operation != "null" or isinstance(one.field.path[-1], str):
            found.setdefault(one.operation, []).append(one)
    return [found[operation] for operation in OPERATIONS if operation in found]


def random_write(generator: Generator, base: Object, mutations: list[list[Mutation]]) -> Step:
    pick, kind, url = generator.random.choice, generator.catalog.kind(base), object_url(generator, base)
    verb = pick(VERBS)
    query = f"?fieldManager={pick('aab' if verb == 'apply' else 'abc')}" + "&dryRun=All" * generator.chance(0.15)
    force = "&force=true" * generator.chance(0.6)
    if verb == "status" and kind.is_custom and "status" in kind.subresources:
        body = identity(base) | {"status": random_status(generator, kind)}
        return Step("apply", f"{url}/status{query}{force}", body, title="status")
    if verb == "apply":
        changes = [pick(pick(mutations)) for _ in range(pick([0, 1, 1, 1, 2, 2, 3]))]
        for change in changes:
            if isinstance(lookup(base, change.field.path[:-1]), dict | list):
                base = edited(base, change.field.path, generator.new_value(change))
        title = ", ".join(f"{change.operation} {dotted(change.field.path)}" for change in changes)
        return Step(verb, url + query + force, base, title=title)
    verb = pick(kind.merge_verbs) if verb in ("patch", "status") else verb
    return generator.request(verb, url + query + force * (verb == "apply-part"), base, pick(pick(mutations)))
