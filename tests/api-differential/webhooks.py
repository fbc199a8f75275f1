"""Mock conversion and admission webhooks, which both API servers call."""

import base64
import http.server
import json
import ssl
from typing import Any

from harness.api import Object
from harness.commands import spawn
from harness.control_plane import ADDRESSES

# Fields of the spec in v1, and their names in v2.
RENAMED = {"size": "replicas", "hosts": "servers"}
CALLED = "called the mock webhook"


def convert(request: Object) -> Object:
    """Like controller-runtime, refuses an object that does not say what it is, and always returns metadata."""
    if not all("apiVersion" in one and "kind" in one for one in request["objects"]):
        return {"result": {"status": "Failure", "message": "an object has no apiVersion or kind"}}
    target = request["desiredAPIVersion"]
    names = RENAMED if target.endswith("/v2") else {new: old for old, new in RENAMED.items()}
    for one in request["objects"]:
        one |= {"apiVersion": target, "metadata": one.get("metadata", {})}
        if isinstance(one.get("spec"), dict):
            one["spec"] = {names.get(name, name): value for name, value in one["spec"].items()}
    return {"convertedObjects": request["objects"], "result": {"status": "Success"}}


def fail(_: Object) -> Object:
    return {"result": {"status": "Failure", "message": CALLED}}


def echo(request: Object) -> Object:
    """Returns what it was sent as warnings, so that it is compared."""
    names = ("operation", "namespace", "name", "kind", "resource", "subResource", "dryRun")
    seen = {name: request.get(name) for name in names}
    for role in ("object", "oldObject"):
        one = request.get(role) or {}
        metadata = one.get("metadata", {})
        seen |= {f"{role}.{name}": metadata.get(name) for name in ("name", "namespace", "generation")}
        seen |= {f"{role} has {name}": bool(metadata.get(name)) for name in ("uid", "creationTimestamp")}
        seen[f"{role}.status"] = one.get("status")
    lines = [f"{name}={json.dumps(value, sort_keys=True)}" for name, value in seen.items()]
    return {"allowed": True, "warnings": [CALLED, *lines]}


def deny(_: Object) -> Object:
    """Like controller-runtime, sends a Status without a kind."""
    details = {"causes": [{"reason": "FieldValueForbidden", "field": "data", "message": "no"}]}
    return {"allowed": False, "status": {"code": 403, "reason": "Forbidden", "message": CALLED, "details": details}}


def change_system_fields(request: Object) -> Object:
    is_new = request["operation"] == "CREATE"
    fields = {"generateName": "mutated-generated-", "uid": "mutated"} if is_new else {"uid": "", "generation": 0}
    patch = [{"op": "add", "path": f"/metadata/{name}", "value": value} for name, value in fields.items()]
    encoded = base64.b64encode(json.dumps(patch).encode()).decode()
    return {"allowed": True, "warnings": [CALLED], "patchType": "JSONPatch", "patch": encoded}


WEBHOOKS = {
    "/convert": convert,
    "/fail": fail,
    "/echo": echo,
    "/untyped": echo,
    "/deny": deny,
    "/system-fields": change_system_fields,
}


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self) -> None:
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        path, request = self.path.split("?")[0], review.pop("request")
        response = {"response": {"uid": request["uid"]} | WEBHOOKS[path](request)}
        body = json.dumps(response if path == "/untyped" else review | response).encode()
        head = f"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n"
        self.wfile.write(head.encode() + body)

    def log_message(self, *_: Any, **__: Any) -> None:
        pass


class MockWebhooks(http.server.ThreadingHTTPServer):
    """Uses the certificate of the control plane, in the working directory."""

    request_queue_size = 256

    def __init__(self) -> None:
        super().__init__((ADDRESSES[2], 0), Handler)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain("server.crt", "server.key")
        self.socket = context.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        self.url = f"https://{ADDRESSES[2]}:{self.server_port}"
        spawn(self.serve_forever)

    def __exit__(self, *_: object) -> None:
        self.shutdown()

    def handle_error(self, *_: Any, **__: Any) -> None:
        """API servers drop their idle connections."""
