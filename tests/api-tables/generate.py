#!/usr/bin/env python3
"""Makes the tables in crates/resources/tables from a checkout of kubernetes/kubernetes.

Without --write, it prints how they differ from the committed ones, and exits with 1 if they do.
"""

import argparse
import difflib
import json
import re
import sys
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from go_types import Field, Type, read_types

TABLES = Path(__file__).resolve().parents[2] / "crates/resources/tables"

# Corten serves every stable version, and these. Their Tables have the default columns.
PRERELEASE = ["scheduling.k8s.io/v1alpha2", "storagemigration.k8s.io/v1beta1"]
# Types that are exchanged, but are no resource.
WITHOUT_RESOURCES = ["admission/v1", "apidiscovery/v2", "apidiscovery/v2beta1"]
# The packages that lie outside k8s.io/api, below staging/src/k8s.io.
OTHER_MODULES = {
    "apiextensions/v1": "apiextensions-apiserver/pkg/apis/apiextensions/v1",
    "meta/v1": "apimachinery/pkg/apis/meta/v1",
    "apiregistration/v1": "kube-aggregator/pkg/apis/apiregistration/v1",
    "metrics/v1beta1": "metrics/pkg/apis/metrics/v1beta1",
}
# Patterns for the files of a package that declare its types. Tests are left out.
TYPE_FILES = ["types.go", "types_*.go", "group_version.go", "time_proto.go", "watch.go"]
# Upstream's registry gives these the default columns, although they have a printer.
UNUSED_PRINTERS = ["CSIStorageCapacity"]
# Corten's API server serves what upstream leaves to metrics-server.
METRICS = {"nodes": ("NodeMetrics", "Cluster"), "pods": ("PodMetrics", "Namespaced")}
METRICS_COLUMNS = [["Name", "string", "name", "0"], *([name, "string", "", "0"] for name in ("CPU", "Memory", "Window"))]

HEADINGS = {
    "resources.tsv": "group version resource kind scope singular short_names categories verbs "
    "response_group_version_kind",
    "columns.tsv": "group version resource column type format priority",
    "fields.tsv": "package type json go_type flags proto patch_strategy patch_merge_key list_type list_map_keys "
    "map_type struct_type default",
}

# Assignments and appends to a list of columns in printers.go.
DEFINITIONS = re.compile(r"(\w+) :?= (?:append\(\w+, )?\[\]metav1.TableColumnDefinition\{\n(.*?\n)\t+\}", re.DOTALL)

Row = list[str]


@dataclass(frozen=True)
class Resource:
    group: str
    version: str
    # An APIResource of discovery.
    entry: dict[str, Any]

    @property
    def package(self) -> str:
        return f"{self.group.split('.')[0]}/{self.version}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("checkout", type=Path, help="the root of kubernetes/kubernetes at a release tag")
    parser.add_argument("--write", action="store_true", help="replace the committed tables")
    options = parser.parse_args()
    try:
        tables = generate(options.checkout)
    except (OSError, LookupError, TypeError, ValueError) as error:
        sys.exit(f"error: cannot read the API definitions in {options.checkout}: {error}")
    differs = False
    for name, text in tables.items():
        if options.write:
            (TABLES / name).write_text(text)
            continue
        committed = (TABLES / name).read_text()
        differs |= committed != text
        lines = committed.splitlines(keepends=True), text.splitlines(keepends=True)
        sys.stdout.writelines(difflib.unified_diff(*lines, f"committed/{name}", f"generated/{name}", n=0))
    return int(differs)


def generate(checkout: Path) -> dict[str, str]:
    resources = list(served_resources(checkout / "api/discovery"))
    rows = {
        "resources.tsv": map(resource_row, resources),
        "columns.tsv": column_rows(checkout, resources),
        "fields.tsv": field_rows(checkout / "staging/src/k8s.io", {resource.package for resource in resources}),
    }
    return {
        name: "#" + "".join("\t".join(row) + "\n" for row in [HEADINGS[name].split(), *table])
        for name, table in rows.items()
    }


def served_resources(discovery: Path) -> Iterator[Resource]:
    """In the order of discovery, which decides what an ambiguous name means."""
    versions = [("core", "v1", "api__v1.json")]
    for group in json.loads((discovery / "apis.json").read_text())["groups"]:
        for version in group["versions"]:
            if re.fullmatch(r"v\d+", version["version"]) or version["groupVersion"] in PRERELEASE:
                versions.append((group["name"], version["version"], f"apis__{group['name']}__{version['version']}.json"))
    for served in PRERELEASE:
        if served not in (f"{group}/{version}" for group, version, _ in versions):
            raise LookupError(f"upstream no longer serves {served}; change PRERELEASE in {Path(__file__).name}")
    for group, version, file in versions:
        for entry in json.loads((discovery / file).read_text())["resources"]:
            yield Resource(group, version, entry)
    for name, (kind, scope) in METRICS.items():
        entry = {"name": name, "kind": kind, "namespaced": scope == "Namespaced", "verbs": ["get", "list"]}
        yield Resource("metrics.k8s.io", "v1beta1", entry)


def resource_row(resource: Resource) -> Row:
    entry = resource.entry
    return [
        *(resource.group, resource.version, entry["name"], entry["kind"]),
        "Namespaced" if entry["namespaced"] else "Cluster",
        entry.get("singularName", ""),
        *(",".join(entry.get(key, [])) for key in ("shortNames", "categories", "verbs")),
        f"{entry['group']}/{entry['version']}/{entry['kind']}" if "version" in entry else "",
    ]


def column_rows(checkout: Path, resources: list[Resource]) -> Iterator[Row]:
    staging = checkout / "staging/src/k8s.io"
    printers = (checkout / "pkg/printers/internalversion/printers.go").read_text()
    definitions: defaultdict[str, str] = defaultdict(str)
    for variable, literals in DEFINITIONS.findall(printers):
        definitions[variable] += literals
    kinds = dict(re.findall(r"func (print\w+)\(\w+ \*\w+\.(\w+),", printers))
    by_kind = {
        kinds[printer]: columns(definitions[variable])
        for variable, printer in re.findall(r"h.TableHandler\((\w+), (\w+)\)", printers)
        if printer in kinds
    }
    by_kind["APIService"] = columns((staging / "kube-aggregator/pkg/registry/apiservice/etcd/etcd.go").read_text())
    by_kind |= {kind: METRICS_COLUMNS for kind, _ in METRICS.values()}
    default = columns((staging / "apiserver/pkg/registry/rest/table.go").read_text())
    for kind in UNUSED_PRINTERS:
        if by_kind.pop(kind, None) is None:
            raise LookupError(f"printers.go has no printer for {kind}; change UNUSED_PRINTERS in {Path(__file__).name}")
    for resource in resources:
        if "list" in resource.entry["verbs"] and f"{resource.group}/{resource.version}" not in PRERELEASE:
            for column in by_kind.get(resource.entry["kind"], default):
                yield [resource.group, resource.version, resource.entry["name"], *column]


def columns(source: str) -> list[Row]:
    found = []
    for literal in re.findall(r'^\s*\{(Name: "[^"]*", Type: .*)\},$', source, re.MULTILINE):
        values = dict(re.findall(r'\b(Name|Type|Format|Priority): "?([^",]*)', literal))
        found.append([values["Name"], values["Type"], values.get("Format", ""), values.get("Priority", "0")])
    return found


def field_rows(staging: Path, served: set[str]) -> Iterator[Row]:
    in_api = sorted({*served, *WITHOUT_RESOURCES} - OTHER_MODULES.keys())
    for package, directory in ({package: f"api/{package}" for package in in_api} | OTHER_MODULES).items():
        found = (file for pattern in TYPE_FILES for file in sorted((staging / directory).glob(pattern)))
        files = [file for file in found if not file.name.endswith("_test.go")]
        if not files:
            raise LookupError(f"there are no types in {directory}")
        for declared in sorted((one for file in files for one in read_types(file)), key=lambda one: one.name):
            if declared.alias:
                yield [package, declared.name, "=", declared.alias, "alias", *[""] * 8]
            yield from ([package, declared.name, *field_row(declared, field)] for field in declared.fields)


def field_row(owner: Type, field: Field) -> Row:
    name, *options = field.tags.get("json", "").split(",")
    # From v1.37, an embedded struct has an empty tag instead of `,inline`.
    if not name and not options:
        options = ["inline"]
    flags = [
        *(["pointer"] if field.go_type.startswith("*") else []),
        *options,
        *(marker for marker in ("optional", "required") if marker in field.markers),
    ]

    def marker(key: str) -> str:
        return ",".join(field.markers.get(key, []))

    return [
        *(name, field.go_type.lstrip("*"), ",".join(flags)),
        *(field.tags.get(tag, "") for tag in ("protobuf", "patchStrategy", "patchMergeKey")),
        *map(marker, ("listType", "listMapKey", "mapType")),
        marker("structType") or ",".join(owner.markers.get("structType", [])),
        marker("default"),
    ]


if __name__ == "__main__":
    sys.exit(main())
