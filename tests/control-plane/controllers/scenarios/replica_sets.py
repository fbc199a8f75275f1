"""ReplicaSets and ReplicationControllers."""

import time

from harness.control_plane import MANAGER

from ..mock_server import flaky_webhook
from ..registry import scenario

KIND = "ReplicaSet"


def set_deletion_cost(case, pod, cost):
    case.patch("Pod", pod.name, metadata={"annotations": {"controller.kubernetes.io/pod-deletion-cost": str(cost)}})


@scenario()
def flaky_webhook_replica_set(case):
    case.add_webhook(flaky_webhook())
    with case.active_ceiling(60):
        case.start_workload(KIND, "web", 60)


@scenario(sample=True)
def refused_creates_start_slowly(case):
    """One create probes the webhook, so no two are ever in flight."""
    in_flight, overlaps = set(), []

    def refuse(request):
        in_flight.add(request["uid"])
        time.sleep(0.2)
        overlaps.append(len(in_flight))
        in_flight.remove(request["uid"])
        return False

    case.add_webhook(refuse)
    case.create_workload(KIND, "web", 100)
    case.wait("the controller has retried", lambda: len(overlaps) >= 5)
    case.settle()
    case.delete(KIND, "web")
    case.observe("most creates in flight", max(overlaps))


@scenario(sample=True)
def scale_down_with_a_protected_pod(case):
    case.start_workload(KIND, "web", 40)
    protected = case.pods()[0]
    set_deletion_cost(case, protected, -1)
    case.add_webhook(lambda request: request["name"] != protected.name and not time.sleep(1), ["DELETE"])
    case.scale(KIND, "web", 0)
    case.wait("the other Pods are gone", lambda: len(case.pods()) == 1)
    case.settle()


@scenario()
def order_of_scale_down(case):
    case.add_nodes(1)
    case.start_workload(KIND, "web", 6)
    pods = case.pods()
    case.kubelet.report(pods[4], ready=False)
    for number, cost in {0: 9, 1: -9, 2: 5, 5: -1}.items():
        set_deletion_cost(case, pods[number], cost)
    case.settle()
    for replicas in (5, 4, 2):
        case.scale(KIND, "web", replicas)
        case.settle()
        case.observe("Pods left", [number for number, pod in enumerate(pods) if case.find("Pod", pod.name)])


@scenario()
def release_adopt_and_replace(case):
    case.start_workload(KIND, "web", 4)
    name = case.pods()[0].name
    for app in ("debug", "web"):
        case.patch("Pod", name, metadata={"labels": {"app": app}})
        case.settle()
    case.kubelet.finish(case.pods()[0], 1)
    case.settle()


@scenario(again_restarting=MANAGER)
def replica_set_150(case):
    with case.active_ceiling(150):
        case.create_workload(KIND, "web", 150)
        case.wait("Pods appear", lambda: len(case.pods()) > 30)
        case.midpoint()
        case.wait_for_serving(150)
        case.settle()
        case.scale(KIND, "web", 20)
        case.settle()


@scenario()
def replication_controller(case):
    kind = "ReplicationController"
    case.start_workload(kind, "web", 5)
    case.scale(kind, "web", 2)
    case.settle()
    # Without options, this kind orphans its Pods.
    case.plane.api().require("DELETE", case.path(kind, "web"))
    case.wait_until_gone(kind, "web")
    case.settle()
