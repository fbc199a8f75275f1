"""Deployments."""

import time

from harness.control_plane import API_SERVER, MANAGER
from harness.supervised import FROZEN_LEADER

from ..objects import condition, rolling_update
from ..registry import scenario

KIND = "Deployment"


def roll_out(case, replicas, floor, **spec):
    """Pods start slowly and unevenly, so the old ReplicaSet's status lags behind its spec."""
    case.start_workload(KIND, "web", replicas, {"fake": {"start": 2}}, **spec)
    with case.ready_floor(floor):
        case.set_image(KIND, "web", "app:2")
        case.wait("the rollout is under way", lambda: case.serving("app:2") > replicas // 5)
        case.midpoint()
        case.wait_for_serving(replicas, "app:2")
        case.settle()


def change_image(case, image):
    case.set_image(KIND, "web", image)
    case.settle()


def scale(case, replicas):
    case.scale(KIND, "web", replicas)
    case.settle()


@scenario()
def rollout_zero_unavailable_10(case):
    roll_out(case, 10, 10, strategy=rolling_update("50%", 0))


@scenario()
def rollout_zero_unavailable_60(case):
    roll_out(case, 60, 60, strategy=rolling_update("25%", 0))


@scenario(again_restarting=MANAGER)
def rollout_50(case):
    roll_out(case, 50, 38)


@scenario()
def rollout_120(case):
    roll_out(case, 120, 90)


@scenario()
def rollout_200_with_service(case):
    case.create_service("web")
    roll_out(case, 200, 150)


@scenario(sample=True)
def rollout_with_stale_status(case):
    """The old ReplicaSet still reports its deleted Pods as available when the first new ones get Ready."""
    delays = [5, 5]

    def delay_old_status(request):
        if delays and request["object"]["metadata"]["generation"] > 1 and "app:1" in str(request["object"]["spec"]):
            time.sleep(delays.pop())
        return True

    case.add_webhook(delay_old_status, ["UPDATE"], ["replicasets/status"])
    roll_out(case, 12, 9)


@scenario()
def rollover(case):
    case.start_workload(KIND, "web", 60)
    with case.ready_floor(45):
        case.set_image(KIND, "web", "app:2")
        case.wait("the rollout is under way", lambda: case.serving("app:2") > 15)
        case.set_image(KIND, "web", "app:3")
        case.wait_for_serving(60, "app:3")
        case.settle()


@scenario(again_restarting=FROZEN_LEADER)
def bad_image_scale_and_undo(case):
    case.start_workload(KIND, "web", 50)
    change_image(case, "bad:2")
    case.scale(KIND, "web", 80)
    case.midpoint()
    case.settle()
    scale(case, 30)
    change_image(case, "app:1")


@scenario(again_restarting=API_SERVER)
def recreate_strategy(case):
    case.start_workload(KIND, "web", 30, {"fake": {"stop": 2}}, strategy={"type": "Recreate"})
    with case.limit("versions at once", lambda pods: len({p.image for p in pods if not p.is_terminal}), at_most=1):
        case.set_image(KIND, "web", "app:2")
        case.wait("Pods terminate", lambda: case.serving("app:1") < 30)
        case.midpoint()
        case.wait_for_serving(30, "app:2")
        case.settle()


@scenario()
def paused_deployment(case):
    case.start_workload(KIND, "web", 8)
    case.patch(KIND, "web", spec={"paused": True})
    change_image(case, "app:2")
    scale(case, 12)
    case.patch(KIND, "web", spec={"paused": False})
    case.settle()


@scenario()
def progress_deadline(case):
    def wait_for_progressing(what, status):
        case.wait(what, lambda: condition(case.find(KIND, "web"), "Progressing") == status)
        case.settle()

    case.start_workload(KIND, "web", 4, progressDeadlineSeconds=15)
    case.set_image(KIND, "web", "bad:2")
    wait_for_progressing("the deadline passes", "False")
    case.scale(KIND, "web", 6)
    wait_for_progressing("the new Pods count as progress", "True")
    change_image(case, "app:3")


@scenario()
def revision_history_and_zero_replicas(case):
    case.start_workload(KIND, "web", 2, revisionHistoryLimit=2)
    for version in (2, 3, 4, 2):
        change_image(case, f"app:{version}")
    scale(case, 0)
    change_image(case, "app:5")
    scale(case, 3)


@scenario()
def min_ready_seconds(case):
    case.create_workload(KIND, "web", 4, minReadySeconds=4, strategy=rolling_update(1, 0))
    case.wait("the Deployment is available", lambda: condition(case.find(KIND, "web"), "Available") == "True")
    started = time.monotonic()
    with case.ready_floor(4):
        case.set_image(KIND, "web", "app:2")
        case.wait_for_serving(0, "app:1")
    case.observe("took over 12 s", time.monotonic() - started > 12)
    case.settle()


@scenario()
def deployment_under_quota(case):
    case.create_quota({"pods": "6"})
    case.create_workload(KIND, "web", 10)
    case.wait_for_serving(6)
    case.settle()
    case.scale(KIND, "web", 5)
    case.wait_for_serving(5)
    case.settle()
    case.set_image(KIND, "web", "app:2")
    case.wait("the rollout ends", lambda: case.serving("app:2") == 5, idle_timeout=120)
    case.settle()


@scenario(again_restarting=MANAGER)
def deployment_orphan_and_adopt(case):
    case.start_workload(KIND, "web", 30)
    deleted = case.track_deletions()
    case.delete(KIND, "web", "Orphan")
    case.midpoint()
    case.wait_until_gone(KIND, "web")
    case.settle()
    case.create_workload(KIND, "web", 30)
    case.settle()
    case.observe("deleted Pods", len(deleted))


@scenario(again_restarting=MANAGER)
def deployment_foreground_deletion(case):
    case.start_workload(KIND, "web", 20, {"fake": {"stop": 3}})
    case.delete(KIND, "web", "Foreground")
    case.midpoint()
    case.wait_until_gone(KIND, "web")
    case.observe("Pods when the Deployment went", len(case.names("Pod")))
    case.settle()
