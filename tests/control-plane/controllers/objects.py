"""The kinds that scenarios use, and small pieces of manifests."""

import collections
import time
from typing import NamedTuple

# Marks a cluster-scoped object with the Namespace of its scenario.
SCENARIO_LABEL = "example.test/scenario"


class Kind(NamedTuple):
    api_version: str
    resource: str
    is_namespaced: bool = True

    def path(self, namespace=None):
        root = "api" if self.api_version == "v1" else "apis"
        middle = f"/namespaces/{namespace}" if namespace and self.is_namespaced else ""
        return f"/{root}/{self.api_version}{middle}/{self.resource}"


KINDS = {
    "APIService": Kind("apiregistration.k8s.io/v1", "apiservices", False),
    "ConfigMap": Kind("v1", "configmaps"),
    "ControllerRevision": Kind("apps/v1", "controllerrevisions"),
    "CronJob": Kind("batch/v1", "cronjobs"),
    "CustomResourceDefinition": Kind("apiextensions.k8s.io/v1", "customresourcedefinitions", False),
    "DaemonSet": Kind("apps/v1", "daemonsets"),
    "Deployment": Kind("apps/v1", "deployments"),
    "EndpointSlice": Kind("discovery.k8s.io/v1", "endpointslices"),
    "Endpoints": Kind("v1", "endpoints"),
    "HorizontalPodAutoscaler": Kind("autoscaling/v2", "horizontalpodautoscalers"),
    "Job": Kind("batch/v1", "jobs"),
    "Namespace": Kind("v1", "namespaces", False),
    "Node": Kind("v1", "nodes", False),
    "PersistentVolume": Kind("v1", "persistentvolumes", False),
    "PersistentVolumeClaim": Kind("v1", "persistentvolumeclaims"),
    "Pod": Kind("v1", "pods"),
    "PodDisruptionBudget": Kind("policy/v1", "poddisruptionbudgets"),
    "PodTemplate": Kind("v1", "podtemplates"),
    "PriorityClass": Kind("scheduling.k8s.io/v1", "priorityclasses", False),
    "ReplicaSet": Kind("apps/v1", "replicasets"),
    "ReplicationController": Kind("v1", "replicationcontrollers"),
    "ResourceQuota": Kind("v1", "resourcequotas"),
    "Secret": Kind("v1", "secrets"),
    "Service": Kind("v1", "services"),
    "ServiceAccount": Kind("v1", "serviceaccounts"),
    "StatefulSet": Kind("apps/v1", "statefulsets"),
    "StorageClass": Kind("storage.k8s.io/v1", "storageclasses", False),
    "ValidatingWebhookConfiguration": Kind("admissionregistration.k8s.io/v1", "validatingwebhookconfigurations", False),
    "VolumeAttachment": Kind("storage.k8s.io/v1", "volumeattachments", False),
}
# The kinds that make up a settled state, besides Pods and EndpointSlices.
COMPARED_KINDS = [
    "ConfigMap",
    "ControllerRevision",
    "DaemonSet",
    "Deployment",
    "Endpoints",
    "Job",
    "PersistentVolume",
    "PersistentVolumeClaim",
    "PodDisruptionBudget",
    "ReplicaSet",
    "ReplicationController",
    "ResourceQuota",
    "Secret",
    "Service",
    "StatefulSet",
]
WATCHED_KINDS = [
    *COMPARED_KINDS,
    "CronJob",
    "EndpointSlice",
    "Namespace",
    "Node",
    "Pod",
    "ServiceAccount",
    "VolumeAttachment",
]


class Pod:
    def __init__(self, item):
        metadata, spec, status = item["metadata"], item["spec"], item["status"]
        self.name, self.namespace, self.uid = metadata["name"], metadata["namespace"], metadata["uid"]
        self.path = f"/api/v1/namespaces/{self.namespace}/pods/{self.name}"
        self.app = field(metadata, "labels.app", "")
        self.annotations = metadata.get("annotations", {})
        self.finalizers = metadata.get("finalizers", [])
        owner = next((owner for owner in metadata.get("ownerReferences", []) if owner.get("controller")), {})
        self.owner_kind, self.owner_name = owner.get("kind", ""), owner.get("name", "")
        self.index = self.annotations.get("batch.kubernetes.io/job-completion-index")
        self.node = spec.get("nodeName")
        self.image = spec["containers"][0]["image"]
        self.phase = status.get("phase")
        self.conditions = {condition["type"]: condition["status"] for condition in status.get("conditions", [])}
        self.is_ready = self.conditions.get("Ready") == "True"
        self.is_terminating = "deletionTimestamp" in metadata
        self.is_terminal = self.phase in ("Succeeded", "Failed")
        self.is_active = not self.is_terminal and not self.is_terminating
        self.is_serving = self.is_active and self.is_ready


def field(value, path, default=None):
    """Follows a dotted path."""
    for step in path.split("."):
        value = value.get(step) if isinstance(value, dict) else None
    return default if value is None else value


def condition(item, condition_type):
    """The status of a condition, or None."""
    return next((c["status"] for c in field(item, "status.conditions", []) if c["type"] == condition_type), None)


def tally(values):
    return dict(sorted(collections.Counter(values).items()))


def most_per_node(pods):
    return max(tally(pod.node for pod in pods if pod.is_active and pod.node).values(), default=0)


def timestamp(offset=0, fraction=""):
    return time.strftime(f"%Y-%m-%dT%H:%M:%S{fraction}Z", time.gmtime(time.time() + offset))


def owned_by(*owners, **flags):
    """Metadata with owner references."""
    references = [
        {key: owner[key] for key in ("apiVersion", "kind")} | {key: owner["metadata"][key] for key in ("name", "uid")}
        for owner in owners
    ]
    return {"ownerReferences": [reference | flags for reference in references]}


def selector(app):
    return {"matchLabels": {"app": app}}


def rolling_update(max_surge, max_unavailable):
    return {"rollingUpdate": {"maxSurge": max_surge, "maxUnavailable": max_unavailable}}


def requests_cpu(amount):
    return {"container": {"resources": {"requests": {"cpu": amount}}}}


def mounts(claim):
    return {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]}


def crd_version(name, storage=True, served=True, **more):
    schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    return {"name": name, "served": served, "storage": storage, "schema": {"openAPIV3Schema": schema}, **more}
