"""Fixed cases: requests on which Corten once differed, and that random generation is unlikely to make."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from definitions import GROUP, INTEGER, STRING, array, extended, install, mapping, struct, thing_crd
from harness.api import DEFAULT, Object
from scenario import CA_BUNDLE, CRDS, NAME, SUCCESS, WEBHOOK, Scenario, Step, edited
from webhooks import CALLED

CONFIG_MAPS, DEPLOYMENTS = f"{DEFAULT}/configmaps", "/apis/apps/v1/namespaces/default/deployments"
RBAC, REVIEWS = "/apis/rbac.authorization.k8s.io/v1", "/apis/authorization.k8s.io/v1/subjectaccessreviews"
THINGS = f"/apis/{GROUP}/v2/things"
ABC = struct(a=STRING, b=STRING, c=STRING)
LABELS = {"labels": {"case": NAME}}
CONTAINER = {"name": "app", "image": "app:1"}


def fixed_cases() -> Iterator[Scenario]:
    for group in (patches, api_versions, schemas, validation, requests, admission):
        yield from group()


def case(title: str, *steps: Step) -> Scenario:
    """Two refusals would pass any case, so stock must accept each step that expects no code."""
    return Scenario("cases", title, [replace(step, expect=step.expect or SUCCESS) for step in steps])


def refused(code: int, step: Step) -> Step:
    return replace(step, expect=code)


def manifest(api_version: str, kind: str, metadata: Object | None = None, **fields: Any) -> Object:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": NAME} | (metadata or {})} | fields


def deployment(metadata: Object | None = None, **pod: Any) -> Object:
    template = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [CONTAINER]} | pod}
    return manifest(
        "apps/v1", "Deployment", metadata, spec={"selector": {"matchLabels": {"a": "b"}}, "template": template}
    )


def apply(collection: str, manager: str, body: Object, subresource: str = "") -> Step:
    return Step("apply", f"{collection}/{body['metadata']['name']}{subresource}?fieldManager={manager}", body)


def apply_thing(version: str, manager: str, spec: Object, subresource: str = "", **fields: Any) -> Step:
    body = manifest(f"{GROUP}/{version}", "Thing", spec=spec, **fields)
    return apply(f"/apis/{GROUP}/{version}/things", manager, body, subresource)


def try_thing(**spec: Any) -> Step:
    return Step("POST", f"{THINGS}?dryRun=All", manifest(f"{GROUP}/v2", "Thing", spec=spec))


def conversion(path: str) -> Object:
    client = {"url": f"{WEBHOOK}/{path}", "caBundle": CA_BUNDLE}
    return {"strategy": "Webhook", "webhook": {"conversionReviewVersions": ["v1"], "clientConfig": client}}


def patches() -> Iterator[Scenario]:
    ports = [{"containerPort": 53, "protocol": protocol} for protocol in ("TCP", "UDP")]
    env = [{"name": "OPTS", "value": value} for value in ("-a", "$(OPTS) -b")]
    containers = [{"name": "dns", "image": "dns:1", "ports": ports, "env": env}]
    yield case(
        "a new container keeps items that share a merge key",
        Step("POST", DEPLOYMENTS, deployment()),
        Step("strategic", f"{DEPLOYMENTS}/{NAME}", {"spec": {"template": {"spec": {"containers": containers}}}}),
    )
    policy = {"podSelector": {}, "ingress": [{"ports": [{"port": 80}]}]}
    for collection, body in [
        (DEPLOYMENTS, deployment(volumes=[])),
        (DEPLOYMENTS, deployment(containers=[CONTAINER | {"resources": {"limits": {"memory": "1024Mi"}}}])),
        (f"{DEFAULT}/secrets", manifest("v1", "Secret", stringData={"key": "value"})),
        (
            "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies",
            manifest("networking.k8s.io/v1", "NetworkPolicy", spec=policy),
        ),
    ]:
        step = apply(collection, "gitops", body)
        yield case("an unchanged apply writes nothing", step, *[replace(step, is_delayed=True)] * 2)
    volumes, claim = "/api/v1/persistentvolumes", {"namespace": "default", "name": "data"}
    spec = {
        "capacity": {"storage": "1Gi"},
        "accessModes": ["ReadWriteOnce"],
        "hostPath": {"path": "/d"},
        "claimRef": claim,
    }
    step = apply(volumes, "gitops", manifest("v1", "PersistentVolume", spec=spec))
    bind = Step("merge", f"{volumes}/{NAME}?fieldManager=binder", {"spec": {"claimRef": {"uid": "u"}}})
    yield case("a claimRef is granular", step, bind, step)
    held = LABELS | {"finalizers": ["example.com/hold"]}
    yield case(
        "an apply to the status owns no metadata",
        *install(thing_crd(ABC)),
        apply_thing("v2", "user", {"a": "1"}, metadata=held),
        apply_thing("v2", "operator", {"a": "1"}, "/status", metadata=held, status={"a": "1"}),
        apply_thing("v2", "user", {"a": "1"}),
    )
    yield case(
        "an apply to a Deployment's status does not conflict on labels",
        apply(DEPLOYMENTS, "user", deployment(LABELS)),
        apply(DEPLOYMENTS, "operator", deployment({"labels": {"case": "b"}}) | {"status": {"replicas": 1}}, "/status"),
    )


def api_versions() -> Iterator[Scenario]:
    listener = struct(name=STRING, host=STRING) | {"required": ["name"]}
    yield case(
        "a field that is dropped in another version goes",
        *install(thing_crd(struct(listeners=array(listener, list_type="map", list_map_keys=["name"])))),
        apply_thing("v1", "gitops", {"listeners": [{"name": "http", "host": "a"}]}),
        apply_thing("v2", "gitops", {"listeners": [{"name": "http"}]}),
    )
    yield case(
        "a null conflicts with a manager of another version",
        *install(thing_crd(ABC)),
        apply_thing("v1", "operator", {"a": "1", "b": "1"}),
        refused(409, apply_thing("v2", "other", {"b": None})),
    )
    shared = [
        *install(thing_crd(ABC)),
        apply_thing("v1", "operator", {"c": "1"}),
        apply_thing("v2", "gitops", {"a": "1", "c": "1"}),
    ]
    drop = apply_thing("v2", "gitops", {"a": "1"})
    unserved = edited(thing_crd(ABC), ("spec", "versions", 0, "served"), False)
    yield case("an unserved version keeps its managers", *shared, *install(unserved), drop)
    failing = thing_crd(ABC, conversion=conversion("fail"))
    yield case("a failed conversion fails the apply", *shared, *install(failing), refused(500, drop))
    old, new = struct(size=INTEGER, engine=STRING), struct(replicas=INTEGER, engine=STRING)
    for metadata in ({}, LABELS):
        yield case(
            "a manager changes its version, with a conversion webhook",
            *install(thing_crd(old, new, conversion=conversion("convert"))),
            apply_thing("v1", "gitops", {"engine": "pg", "size": 3}, metadata=metadata),
            apply_thing("v2", "gitops", {"engine": "pg", "replicas": 3}, metadata=metadata),
        )

    def autoscaler(version: str, **spec: Any) -> Step:
        spec |= {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}, "maxReplicas": 5}
        body = manifest(f"autoscaling/{version}", "HorizontalPodAutoscaler", spec=spec)
        return apply(f"/apis/autoscaling/{version}/namespaces/default/horizontalpodautoscalers", "gitops", body)

    cpu = {"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}}
    yield case(
        "an autoscaler's manager changes its version",
        autoscaler("v1", targetCPUUtilizationPercentage=50),
        autoscaler("v2", metrics=[cpu]),
    )
    yield case(
        "a new default of the storage version is read in another",
        *install(thing_crd(ABC)),
        apply_thing("v1", "user", {"a": "1"}),
        *install(thing_crd(ABC, struct(a=STRING, b=STRING | {"default": "basic"}))),
        Step("GET", f"/apis/{GROUP}/v1/things/{NAME}"),
    )


def schemas() -> Iterator[Scenario]:
    def try_crd(spec: Object) -> Step:
        return Step("POST", f"{CRDS}?dryRun=All", thing_crd(spec))

    keyword = extended(validations=[{"rule": "!has(self.namespace) || self.namespace != 'kube-system'"}])
    yield case(
        "schemas are typed, and CEL may name a field by a keyword",
        refused(400, try_crd(struct(ports=array(struct(name=STRING | {"required": True}))))),
        refused(400, try_crd(struct(names=mapping(STRING | {"maxLength": "63"})))),
        try_crd(struct(namespace=STRING) | keyword),
    )
    yield case(
        "a set below a map has several managers",
        *install(thing_crd(struct(sets=mapping(array(STRING, list_type="set"))))),
        apply_thing("v2", "a", {"sets": {"x": ["1"]}}),
        apply_thing("v2", "b", {"sets": {"x": ["2"]}}),
    )
    steps = array(struct(name=STRING), preserve_unknown_fields=True)
    yield case(
        "pruning and nulls",
        *install(thing_crd(struct(steps=steps, names=mapping(STRING), template=struct(metadata={"type": "object"})))),
        try_thing(steps=[{"name": "build", "command": "make"}]),
        try_thing(names={"a": None}),
        apply_thing("v2", "gitops", {"template": {"metadata": {"labels": {"a": "b"}}}}),
    )
    yield case(
        "a list with older duplicates can grow",
        *install(thing_crd(struct(tags=array(STRING)))),
        apply_thing("v2", "user", {"tags": ["x", "x"]}),
        *install(thing_crd(struct(tags=array(STRING, list_type="set")))),
        Step("merge", f"{THINGS}/{NAME}", {"spec": {"tags": ["x", "x", "y"]}}),
    )
    names = {"kind": "Thing", "plural": "things", "listKind": "Heap"}
    yield case("a list has the listKind", *install(thing_crd(ABC, names=names)), Step("GET", THINGS))


def validation() -> Iterator[Scenario]:
    spec = struct(
        **{name: STRING | {"format": name} for name in ("duration", "uri", "email")},
        time=STRING | {"format": "date-time"},
        url=STRING | {"maxLength": 99} | extended(validations=[{"rule": "isURL(self)"}]),
        ip=STRING | {"anyOf": [{"format": "ipv4"}, {"format": "ipv6"}]},
        embedded={"type": "object"} | extended(embedded_resource=True, preserve_unknown_fields=True),
        replicas=INTEGER,
    )
    valid: Object = {"duration": "1d", "uri": "/p", "email": "a@b", "url": "https://a<b"}
    invalid: Object = {"time": "2024-05-06 07:08:09Z", "url": "https://a^b", "ip": "300.1.1.1", "replicas": 1e30}
    yield case(
        "formats, URLs, embedded resources and the scale",
        *install(thing_crd(spec)),
        *(try_thing(**{name: value}) for name, value in valid.items()),
        *(refused(422, try_thing(**{name: value})) for name, value in invalid.items()),
        refused(422, try_thing(embedded={"apiVersion": "v1", "kind": "%", "metadata": {"name": ".."}})),
        refused(422, try_thing(replicas=-1)),
        apply_thing("v2", "user", {"replicas": 1}),
        refused(422, Step("merge", f"{THINGS}/{NAME}/scale", {"spec": {"replicas": 2**31}})),
    )


def requests() -> Iterator[Scenario]:
    classes = "/apis/storage.k8s.io/v1/storageclasses"
    body, url = (
        manifest("storage.k8s.io/v1", "StorageClass", {"namespace": "shop"}, provisioner="x"),
        f"{classes}/{NAME}",
    )
    yield case("an apply clears a cluster-scoped object's namespace", apply(classes, "gitops", body))
    yield case(
        "system metadata in a patch",
        Step("POST", classes, body),
        refused(422, Step("merge", url, {"metadata": {"uid": "other"}})),
        refused(422, Step("merge", f"{url}?dryRun=All", {"metadata": {"deletionTimestamp": "2020-01-01T00:00:00Z"}})),
        refused(422, Step("merge", url, {"provisioner": 1})),
        refused(422, Step("merge", f"{url}?fieldValidation=Strict", '{"provisioner": "x", "provisioner": "x"}')),
        Step("merge", url, body),
    )
    versioned = manifest("v1", "ConfigMap", {"resourceVersion": "5"})
    yield case(
        "a new object with a resourceVersion",
        Step("POST", f"{CONFIG_MAPS}?dryRun=All", versioned),
        apply(CONFIG_MAPS, "a", versioned),
    )
    data = {f"{'long-key-' * 8}{number}": "A" for number in range(10_000)}
    large = Step("POST", CONFIG_MAPS, manifest("v1", "ConfigMap", data=data))
    yield case("an object that fits only without managedFields", large)
    rules = [{"apiGroups": [""], "resources": ["pods/log"], "verbs": ["get"]}]
    binding = {"roleRef": {"kind": "ClusterRole", "name": NAME}, "subjects": [{"kind": "User", "name": NAME}]}
    review = {"spec": {"user": NAME, "resourceAttributes": {"verb": "get", "resource": "pods/log"}}}
    yield case(
        "a review of the resource pods/log",
        Step("POST", f"{RBAC}/clusterroles", {"metadata": {"name": NAME}, "rules": rules}),
        Step("POST", f"{RBAC}/clusterrolebindings", {"metadata": {"name": NAME}} | binding),
        Step("POST", REVIEWS, review, until="'allowed': True"),
    )
    partial = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"
    yield case(
        "a write to a subresource returns only metadata",
        Step("POST", "/api/v1/nodes", manifest("v1", "Node")),
        Step("merge", f"/api/v1/nodes/{NAME}/status", {}, accept=partial),
    )
    pods = f"{DEFAULT}/pods"
    yield case(
        "a Pod that is removed at once is first marked as deleted",
        Step("POST", pods, manifest("v1", "Pod", spec={"containers": [CONTAINER]})),
        Step("DELETE", f"{pods}/{NAME}"),
        Step("WATCH", f"{pods}?fieldSelector=metadata.name={NAME}"),
    )


def register(kind: str, path: str, version: str = "v1") -> list[Step]:
    """A webhook for everything that mentions the scenario's name, and the wait until it is called."""
    label = f"has(o.metadata.labels) && o.metadata.labels.exists(k, o.metadata.labels[k] == '{NAME}')"
    is_own = f"o.kind == 'SubjectAccessReview' ? o.spec.user == '{NAME}' : has(o.metadata) && {label}"
    resources = ["bindings", "configmaps", "deployments", "namespaces", "subjectaccessreviews"]
    webhook = {
        "name": "mock.example.com",
        "admissionReviewVersions": [version],
        "sideEffects": "None",
        "clientConfig": {"url": f"{WEBHOOK}/{path}", "caBundle": CA_BUNDLE},
        "rules": [{"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": resources}],
        "matchConditions": [{"name": "own", "expression": f"[object, oldObject].exists(o, o != null && ({is_own}))"}],
    }
    body = manifest("admissionregistration.k8s.io/v1", f"{kind}WebhookConfiguration", webhooks=[webhook])
    return [
        apply(f"/apis/admissionregistration.k8s.io/v1/{kind.lower()}webhookconfigurations", "setup", body),
        Step("POST", f"{CONFIG_MAPS}?dryRun=All", manifest("v1", "ConfigMap", LABELS), until=CALLED, is_setup=True),
    ]


def admission() -> Iterator[Scenario]:
    create = Step("POST", CONFIG_MAPS, manifest("v1", "ConfigMap", LABELS))
    yield case("a denial keeps its reason and causes", *register("Validating", "deny"), refused(403, create))
    yield case("a v1beta1 answer needs no kind", *register("Validating", "untyped", "v1beta1"), create)
    generated = Step(
        "POST", f"{DEPLOYMENTS}?dryRun=All", deployment(LABELS | {"name": "", "generateName": "generated-"})
    )
    update = Step("merge", f"{DEPLOYMENTS}/{NAME}", {"spec": {"replicas": 2}, "status": {"replicas": 7}})
    binding = manifest("v1", "Binding", LABELS, target={"kind": "Node", "name": "node"})
    for kind in ("Mutating", "Validating"):
        yield case(
            f"what a {kind.lower()} webhook is sent",
            *register(kind, "echo"),
            generated,
            Step("POST", DEPLOYMENTS, deployment(LABELS)),
            update,
            Step("DELETE", f"{DEPLOYMENTS}/{NAME}"),
            Step("POST", "/api/v1/namespaces?dryRun=All", manifest("v1", "Namespace", LABELS)),
            Step("POST", REVIEWS, {"spec": {"user": NAME, "nonResourceAttributes": {"verb": "get", "path": "/x"}}}),
            Step("POST", f"{DEFAULT}/pods", manifest("v1", "Pod", spec={"containers": [CONTAINER]})),
            Step("POST", f"{DEFAULT}/bindings", binding),
        )
    yield case(
        "a webhook changes system fields",
        Step("POST", DEPLOYMENTS, deployment(LABELS)),
        *register("Mutating", "system-fields"),
        generated,
        update,
    )
