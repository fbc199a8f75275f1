"""The modes for what the API server manages itself: system metadata, status, scale and deletion."""

from collections.abc import Iterator
from typing import Any

from catalog import Field, Kind
from edits import object_url, setup
from harness.api import Object
from mutations import Generator, identity
from scenario import ABSENT, NAME, UID, VERSION, FieldPath, Scenario, Step, dotted, edited

STEPS = 8
PAST, OTHER_UID, FINALIZER = "2020-01-02T03:04:05Z", "00000000-0000-0000-0000-000000000001", "example.com/hold"
OWNER = {"apiVersion": "v1", "kind": "Node", "name": "owner", "uid": OTHER_UID}
ENTRY = {
    "manager": "earlier",
    "operation": "Update",
    "apiVersion": "v1",
    "time": PAST,
    "fieldsType": "FieldsV1",
    "fieldsV1": {"f:metadata": {"f:labels": {"f:earlier": {}}}},
}
METADATA: dict[str, list[Any]] = {
    "annotations": [{"a": None}, {"a b": "c"}, {"kubectl.kubernetes.io/last-applied-configuration": "{}"}],
    "creationTimestamp": [PAST, None, "yesterday"],
    "deletionGracePeriodSeconds": [0, 30],
    "deletionTimestamp": [PAST, None],
    "finalizers": [[FINALIZER], ["hold"], [FINALIZER] * 2, ["orphan", "foregroundDeletion"]],
    "generateName": ["generated-", "Not_Valid-"],
    "generation": [0, 7, -1],
    "labels": [{"a": None}, {"a": "b c"}, None],
    "managedFields": [[], [{}], None, [ENTRY], [ENTRY] * 2, [ENTRY | {"operation": "Other"}], [{"manager": "m"}]],
    "name": [ABSENT, "", f"{NAME}-other", f"{NAME}/x", f"{NAME}.UPPER"],
    "namespace": [ABSENT, "", "default", "kube-public", "Not_Valid"],
    "ownerReferences": [[OWNER], [OWNER] * 2, [OWNER | {"uid": ""}], [OWNER | {"controller": True}]],
    "resourceVersion": [ABSENT, "", "0", "1", "abc", VERSION],
    "selfLink": ["/link"],
    "uid": ["", OTHER_UID, UID],
}
REPLICAS = [0, 1, 3, 3, -1, 2**31, None, "2", 1.5]
DELETE_OPTIONS: list[Object] = [
    {},
    {},
    *({"gracePeriodSeconds": seconds} for seconds in (0, 5, 600, -1)),
    *({"propagationPolicy": policy} for policy in ("Background", "Foreground", "Orphan", "Other")),
    *({"orphanDependents": is_orphaned} for is_orphaned in (True, False)),
    {"orphanDependents": True, "propagationPolicy": "Orphan"},
    *({"preconditions": {"uid": uid}} for uid in (UID, OTHER_UID)),
    *({"preconditions": {"resourceVersion": version}} for version in (VERSION, "1")),
    {"dryRun": ["All"]},
]


def write(verb: str, url: str, base: Object, edits: dict[FieldPath, Any]) -> Step:
    """`replace` is a PUT of the manifest, and `PUT` one of the stored object."""
    title = "set " + ", ".join(map(dotted, edits))
    if verb == "PUT":
        return Step(verb, url, edits=tuple(edits.items()), title=title)
    if verb == "json":
        changes = [
            {"path": "/" + "/".join(map(str, path))}
            | ({"op": "remove"} if new == ABSENT else {"op": "add", "value": new})
            for path, new in edits.items()
        ]
        return Step(verb, url, changes, title=title)
    is_patch = verb in ("merge", "strategic")
    body = {} if is_patch else base
    for path, new in edits.items():
        body = edited(body, path, None if is_patch and new == ABSENT else new)
    return Step("PUT" if verb == "replace" else verb, url, body, title=title)


def query(generator: Generator, verb: str) -> str:
    force = "&force=true" * (verb == "apply" and generator.chance(0.5))
    return f"?fieldManager={generator.random.choice('ab')}{force}" + "&dryRun=All" * generator.chance(0.5)


def update_verbs(kind: Kind) -> list[str]:
    return ["PUT", "replace", "apply", "json", *kind.merge_verbs]


def metadata(generator: Generator) -> Iterator[Scenario]:
    """Any kind, with any verb, with one or two unusual values in its metadata."""
    pick = generator.random.choice
    while True:
        base = generator.base(must_be_stored=True)
        kind, steps = generator.catalog.kind(base), [setup(generator, base)]
        for number in range(STEPS):
            names = generator.random.sample(list(METADATA), pick([1, 1, 2]))
            edits: dict[FieldPath, Any] = {("metadata", name): pick(METADATA[name]) for name in names}
            if generator.chance(0.35):
                new = edited(base, ("metadata", "name"), f"{NAME}-{number}")
                verb = pick(["POST", "POST", "apply", "replace"])
                url = kind.url if verb == "POST" else object_url(generator, new)
                if "generateName" in names and generator.chance(0.5):
                    edits["metadata", "name"] = ABSENT
            else:
                new, verb = base, pick(update_verbs(kind))
                url = object_url(generator, base) + "/status" * (
                    "status" in kind.subresources and generator.chance(0.3)
                )
            steps.append(write(verb, url + query(generator, verb), new, edits))
        yield Scenario("metadata", kind.name, [*steps, Step("GET", object_url(generator, base))])


def random_status(generator: Generator, kind: Kind) -> Any:
    return generator.value(generator.catalog.field(Field((), None, kind.schema, ""), "status", None))


def subresources(generator: Generator) -> Iterator[Scenario]:
    """Writes of the status and the scale, which may also carry changes that belong elsewhere."""
    pick = generator.random.choice
    while True:
        base = generator.base(must_be_stored=True)
        kind, url, steps = generator.catalog.kind(base), object_url(generator, base), [setup(generator, base)]
        if "status" not in kind.subresources:
            continue
        changes = [one for one in generator.mutations(base) if one.operation in ("add-key", "change")]
        for _ in range(STEPS):
            verb, edits = pick(update_verbs(kind)), dict[FieldPath, Any]()
            if generator.chance(0.25):
                edits["metadata", pick(["labels", "annotations"])] = {"written": pick("xy")}
            if "scale" in kind.subresources and generator.chance(0.4):
                scale = identity(base) | {"apiVersion": "autoscaling/v1", "kind": "Scale"}
                edits["spec",] = {"replicas": pick(REPLICAS)}
                steps.append(write(verb, f"{url}/scale{query(generator, verb)}", scale, edits))
                continue
            body = pick([base, identity(base)]) if verb == "apply" else base
            if changes and body is base and generator.chance(0.3):
                change = pick(changes)
                top = change.field.path[0]
                edits = {(top,): edited(base, change.field.path, generator.new_value(change))[top]} | edits
            edits["status",] = random_status(generator, kind)
            steps.append(write(verb, url + "/status" * generator.chance(0.85) + query(generator, verb), body, edits))
        yield Scenario("subresources", kind.name, [*steps, Step("GET", url)])


def deletes(generator: Generator) -> Iterator[Scenario]:
    """Deletions with any options, writes to the terminating object, and all its watch events."""
    pick = generator.random.choice
    while True:
        base = pick(generator.bases["Pod"]) if generator.chance(0.3) else generator.base(must_be_stored=True)
        if base["kind"] == "Pod" and generator.chance(0.6):
            base = edited(base, ("spec", "nodeName"), "node")
        if generator.chance(0.4):
            base = edited(base, ("metadata", "finalizers"), [FINALIZER])
        kind, url, steps = generator.catalog.kind(base), object_url(generator, base), [setup(generator, base)]
        if kind.name == "Pod" and generator.chance(0.3):
            steps.append(Step("merge", f"{url}/status", {"status": {"phase": pick(["Running", "Succeeded"])}}))
        for _ in range(pick([1, 2])):
            target = f"{kind.url}?fieldSelector=metadata.name={NAME}" if generator.chance(0.1) else url
            options = pick(DELETE_OPTIONS)
            steps.append(Step("DELETE", target, options if target == url or "preconditions" not in options else {}))
            name = pick(["finalizers", "deletionTimestamp", "deletionGracePeriodSeconds", "labels"])
            if generator.chance(0.5):
                edits: dict[FieldPath, Any] = {("metadata", name): pick([ABSENT, *METADATA[name]])}
                steps.append(write(pick(["PUT", "merge"]), url, base, edits))
        steps += [
            Step("DELETE", url, {"gracePeriodSeconds": 0, "propagationPolicy": "Background"}),
            Step("merge", url, {"metadata": {"finalizers": None}}),
            Step("WATCH", f"{kind.url}?fieldSelector=metadata.name={NAME}"),
        ]
        yield Scenario("deletes", kind.name, steps)
