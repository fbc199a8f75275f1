"""Reads the manifests from which requests are generated."""

import json
from pathlib import Path

from harness.api import Object
from harness.commands import execute
from harness.programs import ROOT, tool
from scenario import ABSENT, NAME, WEBHOOK, edited

OWN = Path(__file__).resolve().parent / "corpus"
REPOSITORY = [ROOT / "tests", ROOT / "docs/examples", ROOT / "deploy"]
FILES_PER_CALL = 200


def read_manifests(*paths: Path) -> list[Object]:
    """The distinct manifests in these files and directories. Other YAML, such as Helm templates, is skipped."""
    files = [file for path in paths for file in ([path] if path.is_file() else sorted(path.rglob("*.y*ml")))]
    files = [file for file in files if {"target", "node_modules"}.isdisjoint(file.parts[len(ROOT.parts) :])]
    lines: list[str] = []
    for start in range(0, len(files), FILES_PER_CALL):
        # Python's standard library has no YAML parser, and kubectl's is the one that users' manifests go through.
        flags = [f"--filename={file}" for file in files[start : start + FILES_PER_CALL]]
        convert = ["patch", "--local", "--type=json", "--patch=[]", '--output=jsonpath={@}{"\\n"}']
        lines += execute(tool("kubernetes") / "kubectl", *convert, *flags).stdout.split("\n")
    manifests = [json.loads(line) for line in dict.fromkeys(lines) if line]
    return [one for one in manifests if "apiVersion" in one and isinstance(one.get("metadata"), dict)]


def is_crd(manifest: Object) -> bool:
    return (manifest["apiVersion"], manifest["kind"]) == ("apiextensions.k8s.io/v1", "CustomResourceDefinition")


def crds_in_use(manifests: list[Object]) -> list[Object]:
    """One CRD for each custom kind among the manifests, without conversion webhooks that the suite does not serve."""
    used = {(one["apiVersion"].split("/")[0], one["kind"]) for one in manifests}
    crds: dict[tuple[str, str], Object] = {}
    for crd in filter(is_crd, manifests):
        spec = crd.get("spec", {})
        if (key := (spec.get("group"), spec.get("names", {}).get("kind"))) in used:
            is_served = WEBHOOK in json.dumps(spec.get("conversion"))
            crds.setdefault(key, crd if is_served else edited(crd, ("spec", "conversion"), ABSENT))
    return list(crds.values())


def isolated(manifest: Object) -> Object:
    """The manifest with the scenario's name, and without what two scenarios could not both have."""
    kept = ("name", "labels", "annotations", "finalizers", "ownerReferences")
    one = manifest | {"metadata": {key: value for key, value in manifest["metadata"].items() if key in kept}}
    spec = one.get("spec") or {}
    if is_crd(one):
        group = f"{NAME}.{spec.get('group')}"
        name = f"{spec.get('names', {}).get('plural')}.{group}"
        return one | {"metadata": one["metadata"] | {"name": name}, "spec": spec | {"group": group}}
    if one["kind"] == "Service":
        allocated = ["healthCheckNodePort"] + ["clusterIP", "clusterIPs"] * (spec.get("clusterIP") != "None")
        one["spec"] = {key: value for key, value in spec.items() if key not in allocated}
        for index in range(len(spec.get("ports") or [])):
            one = edited(one, ("spec", "ports", index, "nodePort"), ABSENT)
    if one["kind"] not in ("APIService", "IPAddress") or "name" not in one["metadata"]:
        one["metadata"]["name"] = NAME
    return one
