"""What changed between Kubernetes 1.34, the harness's stock, and 1.36."""

import re
from dataclasses import dataclass

from compare import Difference
from scenario import Step

# On by default in 1.36. Turning them on in 1.34 leaves nothing to excuse.
FEATURE_GATES = """ContainerRestartRules DRAConsumableCapacity DRADeviceBindingConditions DRADeviceTaints
    DRAExtendedResource DRAPartitionableDevices DeploymentReplicaSetTerminatingReplicas EnvFiles
    HPAConfigurableTolerance HostnameOverride ImageVolume MutableCSINodeAllocatableCount RelaxedServiceNameValidation
    ResourceHealthStatus StrictIPCIDRValidation"""


@dataclass(frozen=True)
class Skew:
    reason: str
    # Regular expressions for the request as it is printed, and for `OUTCOME path: stock's answer => Corten's`.
    request: str
    difference: str

    def explains(self, step: Step, one: Difference) -> bool:
        text = f"{one.outcome.name} {one.path}: {one.stock} => {one.corten}"
        return bool(re.match(self.difference, text, re.DOTALL) and re.search(self.request, str(step)))


SKEWS: list[Skew] = []
