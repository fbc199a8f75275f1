"""What changed between Kubernetes 1.34, the harness's stock, and 1.36, as far as it would fail the suite.

To check an entry, run 1.36 in Corten's place: `differential.py DIRECTORY_OF_1_36 --control`.
"""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from compare import Difference, Outcome, cause_list, message
from harness.api import Object
from scenario import ABSENT, FieldPath, Step, lookup
from session import Answer

# On by default in 1.36. Turning them on in 1.34 leaves nothing to excuse.
GATES_FOR_1_34 = """ContainerRestartRules DRAConsumableCapacity DRADeviceBindingConditions DRADeviceTaints
    DRAExtendedResource DRAPartitionableDevices DeploymentReplicaSetTerminatingReplicas EnvFiles
    HPAConfigurableTolerance HostnameOverride ImageVolume MutableCSINodeAllocatableCount RelaxedServiceNameValidation
    ResourceHealthStatus StrictIPCIDRValidation"""
# Corten has gang scheduling, which 1.36 has off.
FLAGS_FOR_1_36 = ["--feature-gates=GenericWorkload=true", "--runtime-config=scheduling.k8s.io/v1alpha2=true"]
BUILT_IN = r"/api/|/apis/(\w+|\w+(\.\w+)?\.k8s\.io)/"
BUILT_IN_WITHOUT_CLAIMS = r"/api/|/apis/(\w+|(?!resource\.)\w+\.k8s\.io)/"


@dataclass(frozen=True)
class Exchange:
    step: Step
    stock: Answer
    corten: Answer
    differences: list[Difference]
    # Reads the object from stock.
    read_stored: Callable[[], Object]


# Yields the differences that it explains.
Skew = Callable[[Exchange], Iterator[Difference]]


def status_owns_no_metadata(exchange: Exchange) -> Iterator[Difference]:
    """In 1.36, `GetResetFields` of the status of custom resources and of ResourceClaims includes `metadata`."""
    url, stock, corten = exchange.step.url, exchange.stock, exchange.corten
    if not url.split("?")[0].endswith("/status") or re.match(BUILT_IN_WITHOUT_CLAIMS, url):
        return
    if stock.code == 409 and (causes := cause_list(stock)):
        if all(cause.get("field", "").startswith(".metadata.") for cause in causes):
            yield from exchange.differences
    elif stock.is_success and corten.is_success:
        is_right = not any("f:metadata" in one for name, one in owned(corten).items() if name.endswith(" status"))
        if is_right and owned(stock, "f:metadata") == owned(corten, "f:metadata") and owned(stock) != owned(corten):
            yield from (one for one in exchange.differences if is_bookkeeping(one) and "generation" not in one.path)


def apply_keeps_emptied_containers(exchange: Exchange) -> Iterator[Difference]:
    """If an apply prunes all that is in a map or a list that has an owner, 1.34 leaves a null and 1.36 leaves it empty.

    See `hadMatches` in typed/remove.go of structured-merge-diff v6.3.2. On 1.34 the null is then refused, stored,
    dropped or defaulted.
    """
    stock, corten = exchange.stock, exchange.corten
    if exchange.step.verb != "apply":
        return
    if stock.code == 422:
        nulls = [one["field"] for one in cause_list(stock) if one["message"].startswith('Invalid value: "null"')]
        stored = exchange.read_stored() if nulls else {}
        if any((old := lookup(stored, parsed(field))) and isinstance(old, dict | list) for field in nulls):
            yield from exchange.differences
    elif stock.is_success and corten.code == 422:
        paths = [parsed(cause.get("field", "")) for cause in cause_list(corten)]
        if paths and all(any(is_missing(stock, prefix) for prefix in prefixes(path)) for path in paths):
            yield from exchange.differences
    elif stock.is_success and corten.is_success:
        found = [one for one in exchange.differences if not is_bookkeeping(one) and is_emptied(exchange, one)]
        yield from found
        if found or owns_only_emptied(exchange):
            yield from (one for one in exchange.differences if is_bookkeeping(one))


def slices_separate_counters(exchange: Exchange) -> Iterator[Difference]:
    """In 1.36 a ResourceSlice has counters or devices (`validateResourceSliceSpec`), and `devices` is omitempty."""
    if "/resourceslices" not in exchange.step.url:
        return
    is_mixed = "only one of `sharedCounters` or `devices`" in message(exchange.corten)
    is_elsewhere = "must reference a counterSet defined in the ResourceSlice" in message(exchange.stock)
    if (is_mixed and "sharedCounters" in str(exchange.step)) or is_elsewhere:
        yield from exchange.differences
    elif any((one.path, one.stock) == ("spec.devices", "null") for one in exchange.differences):
        yield from (one for one in exchange.differences if one.path == "spec.devices" or is_bookkeeping(one))


def suspended_jobs_change_resources(exchange: Exchange) -> Iterator[Difference]:
    """The gate MutablePodResourcesForSuspendedJobs, which 1.34 lacks, is on in 1.36."""
    fields = [cause.get("field") for cause in cause_list(exchange.stock)]
    if "/jobs/" in exchange.step.url and fields == ["spec.template"] and exchange.corten.is_success:
        old, new = exchange.read_stored()["spec"], exchange.corten.body["spec"]
        if old.get("suspend") and len(resources(old)) == len(resources(new)) and resources(old) != resources(new):
            yield from exchange.differences


SKEWS: list[Skew] = [
    status_owns_no_metadata,
    apply_keeps_emptied_containers,
    slices_separate_counters,
    suspended_jobs_change_resources,
]


def resources(job: Object) -> list[Any]:
    pod = job["template"]["spec"]
    return [container.get("resources") for container in pod["containers"] + pod.get("initContainers", [])]


def owned(answer: Answer, without: str = "") -> dict[str, Object]:
    entries = answer.body.get("metadata", {}).get("managedFields", {})
    sets = {name: {k: v for k, v in entry["fieldsV1"].items() if k != without} for name, entry in entries.items()}
    return {name: fields for name, fields in sets.items() if fields}


def is_bookkeeping(one: Difference) -> bool:
    return one.path.startswith(("metadata.managedFields", "metadata.resourceVersion", "metadata.generation"))


def is_emptied(exchange: Exchange, one: Difference) -> bool:
    paths = prefixes(parsed(one.path)) if one.outcome == Outcome.STORED else []
    return any(lookup(exchange.corten.body, path) in ({}, []) and has_owner(exchange.stock, path) for path in paths)


def owns_only_emptied(exchange: Exchange) -> bool:
    """A conversion webhook drops the null that 1.34 leaves for labels or annotations, and their owner with it."""
    stock, corten = (owned(answer) for answer in (exchange.stock, exchange.corten))
    metadata = exchange.corten.body.get("metadata", {})
    emptied = [f"f:{name}" for name in ("labels", "annotations") if name not in metadata]

    def without_emptied(fields: Object) -> Object:
        rest = {key: below for key, below in fields.get("f:metadata", {}).items() if below or key not in emptied}
        return {key: below for key, below in (fields | {"f:metadata": rest}).items() if below or key != "f:metadata"}

    def comparable(sets: dict[str, Object]) -> dict[str, Object]:
        return {name: rest for name, fields in sets.items() if (rest := without_emptied(fields))}

    is_custom = not re.match(BUILT_IN, exchange.step.url)
    return is_custom and stock != corten and comparable(stock) == comparable(corten)


def is_missing(answer: Answer, path: FieldPath) -> bool:
    return lookup(answer.body, path) in (None, ABSENT) and has_owner(answer, path)


def has_owner(answer: Answer, path: FieldPath) -> bool:
    sets: list[Any] = list(owned(answer).values())
    for key in path:
        sets = [
            below
            for fields in sets
            for name, below in fields.items()
            if (name.startswith("k:") if isinstance(key, int) else name == f"f:{key}")
        ]
    return any(fields == {} or "." in fields for fields in sets)


def parsed(field: str) -> FieldPath:
    return tuple(int(key) if key.isdigit() else key for key in re.findall(r"[^.\[\]]+", field))


def prefixes(path: FieldPath) -> list[FieldPath]:
    return [path[:length] for length in range(1, len(path) + 1)]
