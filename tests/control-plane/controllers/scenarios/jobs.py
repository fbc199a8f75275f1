"""Jobs."""

import threading
import time

from harness.control_plane import API_SERVER, MANAGER

from ..mock_server import flaky_webhook
from ..objects import condition, tally
from ..registry import scenario

INDEXED = {"completionMode": "Indexed"}


def size(completions, parallelism=None):
    return {"completions": completions, "parallelism": parallelism or completions}


def exit_code_rule(action, code):
    return {"action": action, "onExitCodes": {"operator": "In", "values": [code]}}


def one_pod_per_index(case):
    def most(pods):
        return max(tally(pod.index for pod in pods if pod.is_active).values(), default=0)

    return case.limit("Pods of one index", most, at_most=1)


def wait_for_end(case, name="job"):
    def has_ended():
        return "True" in (condition(case.find("Job", name), outcome) for outcome in ("Complete", "Failed"))

    case.wait(f"the Job {name} ends", has_ended, idle_timeout=120)
    case.settle()


@scenario(sample=True)
def flaky_webhook_indexed_job(case):
    case.add_webhook(flaky_webhook())
    with one_pod_per_index(case):
        case.create_job("job", **size(40), **INDEXED)
        case.wait_for_serving(40)
        case.settle()


@scenario()
def indexed_job_under_quota(case):
    case.create_quota({"pods": "30"})
    with one_pod_per_index(case):
        case.create_job("job", {"fake": {"run": 1.5}}, **size(80), **INDEXED)
        wait_for_end(case)


@scenario(sample=True)
def job_throttled_while_pods_change(case):
    """Pods change while the controller removes the surplus Pods' finalizers, so a new choice would be another."""
    released, lock = [], threading.Lock()

    def change_the_other_pods(request):
        with lock:
            if len(released) == 5:
                for pod in case.pods(lambda pod: pod.name not in released):
                    case.kubelet.report(pod, ready=False)
            released.append(request["name"])
        return True

    case.create_job("job", **size(24))
    case.wait_for_serving(24)
    case.add_webhook(change_the_other_pods, ["UPDATE"])
    case.patch("Job", "job", spec={"parallelism": 12})
    finish_after_throttling(case, 24)


@scenario()
def job_throttled_while_starting(case):
    case.create_job("job", {"fake": {"start": 3}}, **size(80))
    case.wait("most Pods are scheduled", lambda: len(case.pods(lambda pod: pod.node)) >= 70)
    case.patch("Job", "job", spec={"parallelism": 40})
    finish_after_throttling(case, 80)


def finish_after_throttling(case, completions):
    """A Pod that runs without its finalizer is not counted, so one more Pod would succeed."""
    case.wait("half of the Pods are left", lambda: len(case.pods()) == completions // 2)
    case.settle("Pods", lambda: tally(pod.phase for pod in case.pods()))
    case.patch("Job", "job", spec={"parallelism": completions})

    def finish_pods():
        for pod in case.pods(lambda pod: pod.is_active and pod.phase == "Running"):
            case.kubelet.finish(pod)
        return condition(case.find("Job", "job"), "Complete")

    case.wait("the Job completes", finish_pods, interval=1)
    case.observe("Pods", tally(pod.phase for pod in case.pods()))


@scenario()
def job_backoff_after_eviction(case):
    case.create_job("job")
    case.wait_for_serving(1)
    [first] = case.pods()
    evicted_at = time.monotonic()
    case.evict(first)
    case.wait("the Pod is replaced", lambda: case.pods(lambda pod: pod.uid != first.uid))
    case.observe("the replacement waits over 5 s", time.monotonic() - evicted_at > 5)
    case.settle()


@scenario(again_restarting=API_SERVER)
def job_100(case):
    with case.active_ceiling(25):
        case.create_job("job", {"fake": {"run": 0.3}}, **size(100, 25))
        case.wait("the Job is under way", lambda: len(case.pods()) > 40)
        case.midpoint()
        wait_for_end(case)


@scenario(again_restarting=MANAGER)
def indexed_job_60(case):
    with one_pod_per_index(case):
        case.create_job("job", {"fake": {"run": 0.3, "exit-7": "1,0"}}, **size(60, 20), **INDEXED)
        case.wait("the Job is under way", lambda: len(case.pods()) >= 20)
        case.midpoint()
        wait_for_end(case)


@scenario()
def backoff_limit(case):
    started = time.monotonic()
    case.create_job("job", {"fake": {"run": 0.2, "exit": 1}}, backoffLimit=2)
    case.wait("the third Pod exists", lambda: len(case.pods()) == 3)
    case.observe("backs off for 10 s and 20 s", time.monotonic() - started > 27)
    wait_for_end(case)


@scenario(again_restarting=MANAGER)
def backoff_limit_per_index(case):
    fake = {"run": 0.2, "exit-1": 1, "exit-2": "1,0", "exit-3": 42}
    policy = {"rules": [exit_code_rule("FailIndex", 42)]}
    case.create_job("job", {"fake": fake}, **size(6, 3), **INDEXED, backoffLimitPerIndex=1, podFailurePolicy=policy)
    case.wait("a Pod fails", lambda: case.pods(lambda pod: pod.phase == "Failed"))
    case.midpoint()
    wait_for_end(case)


@scenario()
def pod_failure_policy(case):
    disruptions = {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]}
    case.create_job(
        "job", **size(3), backoffLimit=0, podFailurePolicy={"rules": [disruptions, exit_code_rule("FailJob", 3)]}
    )
    case.wait_for_serving(3)
    case.evict(case.pods()[0])
    case.wait_for_serving(3)
    case.settle()
    case.kubelet.finish(case.pods()[0], 3)
    wait_for_end(case)


@scenario()
def success_policy(case):
    case.create_job("job", **size(4), **INDEXED, successPolicy={"rules": [{"succeededIndexes": "0"}]})
    case.wait_for_serving(4)
    case.kubelet.finish(case.pods()[0])
    wait_for_end(case)


@scenario()
def active_deadline_and_ttl(case):
    case.create_job("job", parallelism=3, activeDeadlineSeconds=15)
    wait_for_end(case)
    case.patch("Job", "job", spec={"ttlSecondsAfterFinished": 15})
    case.wait_until_gone("Job", "job")


@scenario()
def suspended_job(case):
    case.create_job("job", **size(6, 4), suspend=True)
    case.settle()
    case.patch("Job", "job", spec={"suspend": False})
    case.settle()
    case.kubelet.finish(case.pods()[0])
    case.settle()
    case.patch("Job", "job", spec={"suspend": True})
    case.settle("Pods", lambda: tally(pod.phase for pod in case.pods()))
    case.patch("Job", "job", spec={"suspend": False})
    case.wait_for_serving(4)
    case.settle()


@scenario()
def elastic_indexed_job(case):
    case.create_job("job", **size(6), **INDEXED)
    case.wait_for_serving(6)
    for pod in case.pods(lambda pod: pod.index in ("0", "5")):
        case.kubelet.finish(pod)
    case.settle()
    case.patch("Job", "job", spec=size(3))
    case.settle()
    case.patch("Job", "job", spec=size(7))
    case.wait_for_serving(6)
    case.settle()


@scenario()
def work_queue(case):
    case.create_job("job", parallelism=3)
    case.wait_for_serving(3)
    pods = case.pods()
    case.kubelet.finish(pods[0])
    case.settle()
    case.kubelet.finish(pods[1], 1)
    case.kubelet.finish(pods[2])
    wait_for_end(case)


@scenario()
def container_restarts_count(case):
    case.create_job("job", {"restartPolicy": "OnFailure"}, backoffLimit=2)
    case.wait_for_serving(1)
    case.kubelet.report(case.pods()[0], ready=False, restarts=2)
    wait_for_end(case)


@scenario()
def pod_replacement_policy(case):
    case.create_job("job", {"fake": {"stop": 4}}, **size(2), podReplacementPolicy="Failed")
    case.wait_for_serving(2)
    with case.limit("running Pods", lambda pods: sum(not pod.is_terminal for pod in pods), at_most=2):
        case.delete("Pod", case.pods()[0].name)
        case.wait_for_serving(2)
        case.settle()
    case.delete("Job", "job", "Orphan")
    case.settle(hold=2)
