"""Describes a scenario's objects as lines of text, without what depends on timing or on chance."""

import json

from .objects import COMPARED_KINDS, field, tally

# Marks an object whose controller has work left, however long it has been quiet.
UNSETTLED = "unsettled"
HAS_OBSERVED_GENERATION = {
    "DaemonSet",
    "Deployment",
    "PodDisruptionBudget",
    "ReplicaSet",
    "ReplicationController",
    "StatefulSet",
}
# terminatingReplicas is newer than the recorded release.
IGNORED_FIELDS = {"terminatingReplicas", "lastPhaseTransitionTime", "loadBalancer", "observedGeneration"}


def describe_state(case):
    lines = [describe_pod(pod) for pod in case.pods()]
    lines += [line for item in case.cached("EndpointSlice") for line in describe_endpoints(item)]
    for kind in COMPARED_KINDS:
        items = [item for item in case.cached(kind) if item["metadata"]["name"] != "kube-root-ca.crt"]
        lines += [describe_object(item, case.ignored) for item in items]
    return {line if count == 1 else f"{line} x{count}" for line, count in tally(lines).items()}


def words(*candidates):
    return " ".join(filter(None, candidates))


def describe_pod(pod):
    has_stable_name = pod.owner_kind == "StatefulSet" or pod.app == "bare"
    return words(
        "Pod",
        pod.name if has_stable_name else pod.app,
        pod.image,
        pod.phase,
        pod.owner_kind,
        pod.is_ready and "ready",
        pod.is_terminating and "terminating",
        not pod.node and "unbound",
        *pod.finalizers,
    )


def describe_endpoints(endpoint_slice):
    service = endpoint_slice["metadata"]["labels"]["kubernetes.io/service-name"]
    ports = [str(port.get("port")) for port in endpoint_slice.get("ports") or []]
    for endpoint in endpoint_slice.get("endpoints") or []:
        conditions = sorted(name for name, holds in endpoint["conditions"].items() if holds)
        yield words(
            "endpoint", service, *ports, *conditions, endpoint.get("hostname"), *sorted(endpoint.get("hints", {}))
        )


def describe_object(item, ignored):
    """`ignored` names status fields and condition types."""
    kind, metadata, spec = item["kind"], item["metadata"], item.get("spec", {})
    status = dict(item.get("status", {}))
    is_behind = kind in HAS_OBSERVED_GENERATION and status.get("observedGeneration", 0) < metadata["generation"]
    is_unsettled = is_behind or status.get("disruptedPods") or any(status.get("uncountedTerminatedPods", {}).values())
    conditions = [c for c in status.pop("conditions", None) or [] if c["type"] not in ignored]
    if kind == "StatefulSet":
        status["upToDate"] = status.pop("currentRevision", None) == status.pop("updateRevision", "")
    if status.get("fullyLabeledReplicas") == status.get("replicas"):
        status.pop("fullyLabeledReplicas", None)
    fields = status | {
        "startTime": "startTime" in status,
        "completionTime": "completionTime" in status,
        "desired": spec.get("replicas"),
        "revision": item.get("revision") or metadata.get("annotations", {}).get("deployment.kubernetes.io/revision"),
        "boundTo": spec.get("volumeName") or field(spec, "claimRef.name"),
        "subsets": sorted(
            [len(subset.get("addresses", [])), len(subset.get("notReadyAddresses", []))]
            for subset in item.get("subsets") or []
        ),
    }
    has_generated_name = kind == "ControllerRevision" or "pod-template-hash" in metadata.get("labels", {})
    containers = field(spec, "template.spec.containers") or field(item, "data.spec.template.spec.containers", [])
    return words(
        kind,
        not has_generated_name and metadata["name"],
        *(container["image"] for container in containers),
        *sorted(f"of:{owner['kind']}" for owner in metadata.get("ownerReferences", [])),
        "deletionTimestamp" in metadata and "terminating",
        *sorted(metadata.get("finalizers", [])),
        *(
            describe_field(*pair)
            for pair in sorted(fields.items())
            if pair[1] and pair[0] not in IGNORED_FIELDS | ignored
        ),
        *sorted(f"{c['type']}={c['status']}:{c.get('reason')}" for c in conditions),
        is_unsettled and UNSETTLED,
    )


def describe_field(name, value):
    text = json.dumps(value, sort_keys=True, separators=(",", ":")).replace('"', "")
    return name if value is True else f"{name.removesuffix('Replicas')}={text}"
