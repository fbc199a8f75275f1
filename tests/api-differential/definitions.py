"""Builders of CRDs, and the steps that install one."""

import json
import zlib

from harness.api import Object
from scenario import CRDS, NAME, Step, edited

GROUP = f"{NAME}.example"
STRING, INTEGER = {"type": "string"}, {"type": "integer"}
TABLE = "application/json;as=Table;g=meta.k8s.io;v=v1"


def struct(**properties: Object) -> Object:
    return {"type": "object", "properties": properties}


def mapping(values: Object) -> Object:
    return {"type": "object", "additionalProperties": values}


def array(items: Object, **extensions: object) -> Object:
    return {"type": "array", "items": items} | extended(**extensions)


def extended(**extensions: object) -> Object:
    """`list_type="set"` gives `x-kubernetes-list-type: set`."""
    return {f"x-kubernetes-{name.replace('_', '-')}": value for name, value in extensions.items()}


def thing_crd(spec: Object, v2_spec: Object | None = None, **more: object) -> Object:
    """A cluster-scoped kind Thing in the scenario's own group, which is stored as v2."""

    def version(name: str, schema: Object) -> Object:
        root = {"openAPIV3Schema": struct(spec=schema, status=struct(a=STRING, replicas=INTEGER))}
        scale = {"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"}
        subresources = {"status": {}, "scale": scale}
        return {"name": name, "served": True, "storage": name == "v2", "schema": root, "subresources": subresources}

    names, versions = {"kind": "Thing", "plural": "things"}, [version("v1", spec), version("v2", v2_spec or spec)]
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"things.{GROUP}"},
        "spec": {"group": GROUP, "scope": "Cluster", "names": names, "versions": versions} | more,
    }


def install(crd: Object) -> list[Step]:
    """Creates or changes the CRD, and waits until it is in effect, which a printer column of its own shows."""
    spec, marker = crd["spec"], f"revision-{zlib.crc32(json.dumps(crd).encode())}"
    index = max(index for index, version in enumerate(spec["versions"]) if version["served"])
    column = {"name": marker, "type": "string", "jsonPath": ".metadata.name"}
    crd = edited(crd, ("spec", "versions", index, "additionalPrinterColumns"), [column])
    own = f"{CRDS}/{crd['metadata']['name']}"
    url = f"/apis/{spec['group']}/{spec['versions'][index]['name']}/{spec['names']['plural']}"
    return [
        Step("apply", f"{own}?fieldManager=setup", crd, is_setup=True),
        Step("GET", own, until="InitialNamesAccepted", is_setup=True),
        Step("GET", f"{url}?fieldSelector=metadata.name=absent", accept=TABLE, until=marker, is_setup=True),
    ]
