"""The table of scenarios."""

import dataclasses
from collections.abc import Callable

from harness.supervised import FROZEN_LEADER

SCENARIOS = []


@dataclasses.dataclass(frozen=True)
class Scenario:
    subject: str
    name: str
    # The name of stock's result.
    recording: str
    function: Callable
    # Runs in CI.
    sample: bool = False
    # Restarts daemons, so it runs after the scenarios that expect none.
    restarts: bool = False
    midpoint_restart: str | None = None
    # Changes what all Namespaces see, so it runs alone.
    exclusive: bool = False
    # Runs on a control plane that notices silent Nodes.
    node_failures: bool = False
    # Annotations of the Namespace for the invariant checker, without their prefix.
    annotations: dict = dataclasses.field(default_factory=dict)

    @property
    def namespace(self):
        return self.name.replace("_", "-")


def scenario(again_restarting=None, skip=None, only_garbage_collected=False, **flags):
    """Registers a function of a `Case`.

    `again_restarting` adds a second run, which disrupts that daemon at `case.midpoint()` and must end alike.
    `skip` names the invariants that the scenario itself breaks, separated by commas.
    """
    annotations = {"skip": skip} if skip else {}
    if only_garbage_collected:
        annotations["only-garbage-collected"] = "true"

    def register(function):
        subject, name = function.__module__.rpartition(".")[2], function.__name__
        plain = Scenario(subject, name, name, function, annotations=annotations, **flags)
        SCENARIOS.append(plain)
        if again_restarting:
            restart = {"midpoint_restart": again_restarting, "restarts": True, "sample": False}
            if again_restarting == FROZEN_LEADER:
                # Leader election has no fencing: the old leader can still create Pods as it resumes.
                restart["annotations"] = annotations | {"skip": ",".join(filter(None, [skip, "surge-ceiling"]))}
            SCENARIOS.append(dataclasses.replace(plain, name=f"{name}_restart", **restart))
        return function

    return register
