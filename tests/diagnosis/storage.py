"""Faults of volumes."""

from fault import Fault, Object, claim, mounting, pod, resource

WEB = mounting(persistentVolumeClaim={"claimName": "data"})


def volume(name: str, size: str) -> Object:
    spec = {
        "storageClassName": name,
        "capacity": {"storage": size},
        "accessModes": ["ReadWriteOnce"],
        "hostPath": {"path": f"$PWD/{name}", "type": "DirectoryOrCreate"},
    }
    return resource("v1", "PersistentVolume", name, spec=spec)


FAULTS = [
    Fault("missing-claim", "PersistentVolumeClaimNotFound", "data", [WEB], answers={"size": "1Gi"}),
    Fault("storage-class", "StorageClassNotFound", "gp2", [claim(storageClassName="gp2"), WEB]),
    Fault("access-mode", "ProvisioningFailed", "ReadWrite", [claim(accessModes=["ReadWriteMany"]), WEB]),
    Fault(
        "provisioner",
        "ExternalProvisioning",
        "a.test/disk",
        [
            resource("storage.k8s.io/v1", "StorageClass", "disk", provisioner="a.test/disk"),
            claim(storageClassName="disk"),
            WEB,
        ],
    ),
    Fault(
        "small-volume",
        "FailedBinding",
        "has 1Gi, but the claim requests 2Gi",
        [volume("small", "1Gi"), claim(storageClassName="small"), WEB],
    ),
    Fault(
        "released-volume",
        "FailedBinding",
        "is Released",
        [
            volume("kept", "2Gi"),
            claim(storageClassName="kept"),
            "k get pvc | grep Bound",
            "k delete pvc data",
            claim(storageClassName="kept"),
            WEB,
        ],
    ),
    Fault(
        "claim-in-use",
        "ClaimInUse",
        "holder",
        [
            claim(),
            pod("holder", **WEB["spec"]["template"]["spec"]),
            "k exec holder -- true",
            "k delete pvc data --wait=false",
        ],
        "pvc/data",
        "! k get pvc data",
        command="delete pod",
    ),
    Fault("host-path", "FailedMount", "/absent", [mounting(hostPath={"path": "$PWD/absent", "type": "Directory"})]),
]
