"""The kinds that stock serves, with their schemas."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from harness.api import Api, Object
from scenario import FieldPath, children

OBJECT_META = {"$ref": "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"}
# Once stored, these act on other requests or are written by the API server's own controllers.
DRY_RUN_ONLY = {
    "APIService",
    "CustomResourceDefinition",
    "FlowSchema",
    "IPAddress",
    "MutatingWebhookConfiguration",
    "Namespace",
    "PriorityLevelConfiguration",
    "ServiceCIDR",
    "ValidatingWebhookConfiguration",
}
IDENTITY = {("apiVersion",), ("kind",), ("metadata", "name"), ("metadata", "namespace")}


@dataclass(frozen=True)
class Kind:
    api_version: str
    name: str
    plural: str
    is_namespaced: bool
    schema: Object
    subresources: frozenset[str]
    is_custom: bool = False

    @property
    def url(self) -> str:
        prefix = "api" if self.api_version == "v1" else "apis"
        return f"/{prefix}/{self.api_version}{'/namespaces/default' * self.is_namespaced}/{self.plural}"

    @property
    def is_stored(self) -> bool:
        return self.name not in DRY_RUN_ONLY

    @property
    def merge_verbs(self) -> list[str]:
        return ["merge"] if self.is_custom else ["merge", "strategic"]


@dataclass(frozen=True)
class Field:
    path: FieldPath
    value: Any
    schema: Object
    # Such as Container.ports, wherever the container is.
    name: str


class Catalog:
    def __init__(self, stock: Api) -> None:
        """Must read the server before it has CRDs."""
        self.models: dict[str, Object] = {}
        self.kinds: dict[tuple[str, str], Kind] = {}
        for path in sorted(stock.require("GET", "/openapi/v3")["paths"]):
            if re.fullmatch(r"api/v1|apis/[^/]+/v\w+", path):
                models = stock.require("GET", f"/openapi/v3/{path}")["components"]["schemas"]
                self.models |= models
                self.add_group_version(path.split("/", 1)[1], stock.require("GET", f"/{path}")["resources"], models)

    def add_group_version(self, api_version: str, resources: list[Object], models: dict[str, Object]) -> None:
        schemas = {
            gvk["kind"]: model | {"name": gvk["kind"]}
            for model in models.values()
            for gvk in model.get("x-kubernetes-group-version-kind", [])
            if f"{gvk['group']}/{gvk['version']}".lstrip("/") == api_version
        }
        for resource in resources:
            plural, name = resource["name"], resource["kind"]
            if "/" not in plural and "patch" in resource["verbs"]:
                below = frozenset(r["name"].split("/")[1] for r in resources if r["name"].startswith(f"{plural}/"))
                kind = Kind(api_version, name, plural, resource["namespaced"], schemas[name], below)
                self.kinds[api_version, name] = kind

    def add_crd(self, crd: Object) -> None:
        spec, names = crd["spec"], crd["spec"]["names"]
        for version in (one for one in spec["versions"] if one["served"]):
            api_version, schema = f"{spec['group']}/{version['name']}", version["schema"]["openAPIV3Schema"]
            properties = schema.get("properties", {}) | {"metadata": OBJECT_META}
            schema = schema | {"name": names["kind"], "properties": properties}
            below, is_namespaced = frozenset(version.get("subresources") or ()), spec["scope"] == "Namespaced"
            kind = Kind(api_version, names["kind"], names["plural"], is_namespaced, schema, below, is_custom=True)
            self.kinds[api_version, kind.name] = kind

    def serves(self, manifest: Object) -> bool:
        return (manifest["apiVersion"], manifest["kind"]) in self.kinds

    def kind(self, manifest: Object) -> Kind:
        return self.kinds[manifest["apiVersion"], manifest["kind"]]

    def child(self, schema: Object, key: str | int) -> Object:
        """The schema of a field or an item, which is empty if unknown."""
        field = schema.get("properties", {}).get(key) or schema.get("additionalProperties")
        found = schema.get("items") if isinstance(key, int) else field
        if not isinstance(found, dict):
            return {}
        if reference := found.get("$ref") or (found.get("allOf") or [{}])[0].get("$ref"):
            return self.models[reference.split("/")[-1]] | found | {"name": reference.split(".")[-1]}
        return found

    def fields(self, manifest: Object) -> Iterator[Field]:
        """Every field and item, at any depth, except those that identify the object."""
        return self.descendants(Field((), manifest, self.kind(manifest).schema, ""))

    def descendants(self, parent: Field) -> Iterator[Field]:
        for key, value in children(parent.value):
            if (*parent.path, key) not in IDENTITY:
                yield (field := self.field(parent, key, value))
                yield from self.descendants(field)

    def field(self, parent: Field, key: str | int, value: Any) -> Field:
        name = f"{parent.schema.get('name', parent.name)}.{key if key in parent.schema.get('properties', ()) else '*'}"
        return Field((*parent.path, key), value, self.child(parent.schema, key), name)
