"""The status follows the containers whatever the Pod worker is doing, and whoever else writes to it."""

import threading

from mock_registry import Registry

from .pod_test import condition, container_statuses

FOREIGN = "example.com/lb"


def stalled_registry():
    """A registry that holds its image's last layer back until `resume` is set."""

    def intercept(request):
        if request.server.content.get(request.path.split("/")[-1], (None, None))[1] == request.server.layer:
            registry.is_stalled = True
            registry.resume.wait()

    registry = Registry(intercept)
    registry.resume, registry.is_stalled = threading.Event(), False
    return registry


class Status:
    def check_readiness_follows(self):
        self.answer("ready", 500)
        self.wait_pod("main to be unready", lambda pod: not container_statuses(pod)["main"]["ready"])
        self.wait_ready("False")

    def start_with_probes(self, *others, **fields):
        probes = {"readinessProbe": self.probe("ready"), "livenessProbe": self.probe("live")}
        self.start(self.container(**probes, **fields), *others)

    def test_readiness_during_the_pre_stop_hook_of_a_restart(self):
        self.start_with_probes(lifecycle=self.hook("preStop"))
        self.answer("live", 500)
        self.wait_journal("preStop start")
        self.check_readiness_follows()

    def test_readiness_while_sigterm_is_ignored(self):
        self.start_with_probes()
        self.answer("live", 500)
        self.wait_journal("main term")
        self.check_readiness_follows()

    def test_readiness_during_a_pull(self):
        registry = stalled_registry()
        self.start_with_probes()
        self.patch(
            "ephemeralcontainers", spec={"ephemeralContainers": [{"name": "a", "image": f"{registry.local}/a:1"}]}
        )
        try:
            self.until("the pull", lambda: registry.is_stalled)
            self.check_readiness_follows()
        finally:
            registry.resume.set()

    def check_foreign_condition_stays(self):
        self.patch("status", status={"conditions": [{"type": FOREIGN, "status": "True"}]})
        self.check_readiness_follows()
        self.assertEqual(condition(self.node.pod(self.name), FOREIGN), "True", "the condition is gone")

    def test_foreign_condition_of_a_running_pod(self):
        self.start_with_probes()
        self.check_foreign_condition_stays()

    def test_foreign_condition_of_a_terminating_pod(self):
        self.start_with_probes()
        self.delete()
        self.wait_journal("main term")
        self.check_foreign_condition_stays()

    def test_readiness_gate(self):
        self.create(readinessGates=[{"conditionType": FOREIGN}])
        self.wait_container("main:running")
        self.assert_history(times_ready=0)
        for status in ["True", "False"]:
            self.patch("status", status={"conditions": [{"type": FOREIGN, "status": status}]})
            self.wait_ready(status)

    def check_repair(self, damage, read):
        self.start()
        before = self.node.pod(self.name)
        damaged = self.patch("status", status=damage(container_statuses(before)["main"]))
        self.assertNotEqual(read(damaged), read(before))
        version = int(damaged["metadata"]["resourceVersion"])
        self.wait_pod(
            "the repair", lambda pod: int(pod["metadata"]["resourceVersion"]) > version and read(pod) == read(before)
        )
        self.assert_journal("main start, ")

    def test_repair_of_the_pod_ip(self):
        damage = {"podIP": "10.244.200.9", "podIPs": [{"ip": "10.244.200.9"}, {"$patch": "replace"}]}
        self.check_repair(lambda _: damage, lambda pod: (pod["status"]["podIP"], pod["status"]["podIPs"]))

    def test_repair_of_the_phase(self):
        self.check_repair(lambda _: {"phase": "Pending"}, lambda pod: pod["status"]["phase"])

    def test_repair_of_conditions(self):
        kinds = ["Ready", "ContainersReady"]
        damage = {"conditions": [{"type": kind, "status": "False"} for kind in kinds]}
        self.check_repair(lambda _: damage, lambda pod: [condition(pod, kind) for kind in kinds])

    def check_repair_of_container(self, field, value):
        self.check_repair(
            lambda main: {"containerStatuses": [main | {field: value}]},
            lambda pod: container_statuses(pod)["main"][field],
        )

    def test_repair_of_container_readiness(self):
        self.check_repair_of_container("ready", False)

    def test_repair_of_the_restart_count(self):
        self.check_repair_of_container("restartCount", 7)

    def test_repair_of_the_container_id(self):
        self.check_repair_of_container("containerID", f"containerd://{'0' * 64}")
