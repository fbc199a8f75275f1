"""HorizontalPodAutoscalers, with mock metrics adapters."""

import time

from ..objects import condition, timestamp
from ..registry import scenario

AUTOSCALER = "HorizontalPodAutoscaler"
TEN_PER_POD = {"type": "AverageValue", "averageValue": "10"}


def create_autoscaler(case, kind, **spec):
    case.create(AUTOSCALER, "web", {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": kind, "name": "web"}, **spec})
    case.cleanup.callback(case.delete, AUTOSCALER, "web")


def metric_list(kind, api_version, items):
    items = [item | {"timestamp": timestamp()} for item in items]
    return 200, {"kind": kind, "apiVersion": api_version, "metadata": {}, "items": items}


def scale_on_custom_metric(case, version):
    """The Pods share 60 requests per second."""
    group = "custom.metrics.k8s.io"
    metric = {"metricName": "rps"} if version == "v1beta1" else {"metric": {"name": "rps"}}

    def serve(_):
        pods = [{"kind": "Pod", "namespace": pod.namespace, "name": pod.name} for pod in case.pods()]
        items = [{"describedObject": pod, "value": f"{60000 // len(pods)}m", **metric} for pod in pods]
        return metric_list("MetricValueList", f"{group}/{version}", items)

    case.start_workload("Deployment", "web", 2)
    case.add_aggregated_api(group, version, {"name": "pods/rps", "kind": "MetricValueList"}, serve)
    metrics = [{"type": "Pods", "pods": {"metric": {"name": "rps"}, "target": TEN_PER_POD}}]
    create_autoscaler(case, "Deployment", maxReplicas=6, metrics=metrics)
    case.wait_for_serving(6)
    case.settle()


@scenario(sample=True)
def custom_metrics_v1beta1(case):
    scale_on_custom_metric(case, "v1beta1")


@scenario(exclusive=True)
def custom_metrics_v1beta2(case):
    scale_on_custom_metric(case, "v1beta2")


@scenario()
def external_metric(case):
    group, kind = "external.metrics.k8s.io", "ExternalMetricValueList"
    queue_length, sizes = 100, [2]

    def serve(_):
        items = [{"metricName": "queue", "value": str(queue_length)}]
        return metric_list(kind, f"{group}/v1beta1", items) if queue_length else (503, {})

    def has_size(wanted):
        if (size := case.find("Deployment", "web")["spec"]["replicas"]) != sizes[-1]:
            sizes.append(size)
        return size == wanted

    case.start_workload("Deployment", "web", 2)
    case.add_aggregated_api(group, "v1beta1", {"name": "queue", "kind": kind}, serve)
    behavior = {"scaleUp": {"policies": [{"type": "Pods", "value": 3, "periodSeconds": 10}]}}
    metrics = [{"type": "External", "external": {"metric": {"name": "queue"}, "target": TEN_PER_POD}}]
    create_autoscaler(case, "Deployment", minReplicas=2, maxReplicas=14, behavior=behavior, metrics=metrics)
    case.wait("it scales up", lambda: has_size(10))
    queue_length = None
    case.wait(
        "the metric fails", lambda: condition(case.get(AUTOSCALER, "web"), "ScalingActive") == "False", interval=1
    )
    # Longer than the stabilization window: a missing metric must not scale down.
    time.sleep(15)
    case.observe("keeps its size", has_size(10))
    queue_length = 40
    case.wait("it scales down", lambda: has_size(4))
    case.observe("sizes", sizes)


@scenario()
def replica_bounds(case):
    case.start_workload("StatefulSet", "web", 1)
    create_autoscaler(case, "StatefulSet", minReplicas=3, maxReplicas=5)
    case.settle(hold=6)
    for replicas in (8, 0):
        case.scale("StatefulSet", "web", replicas)
        case.settle(hold=6)
