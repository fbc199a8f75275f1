"""The client of the Kubernetes API."""

import contextlib
import http.client
import json
import random
import select
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

from .commands import Failure, wait

Object = dict[str, Any]
# The status code, which is 0 if no server answered, and the body. A body that is no JSON object is in "text".
Response = tuple[int, Object]
JSON = "application/json"
APPLY_PATCH = "application/apply-patch+yaml"
MERGE_PATCH = "application/merge-patch+json"
STRATEGIC_PATCH = "application/strategic-merge-patch+json"
CONNECTION_ERRORS = (OSError, http.client.HTTPException)
# The API server closes a connection after 30 idle seconds, and would lose a request that is sent just then.
LONGEST_IDLE_SECONDS = 20
DEFAULT = "/api/v1/namespaces/default"
CONFIG_MAPS, EVENTS, PODS = f"{DEFAULT}/configmaps", f"{DEFAULT}/events", f"{DEFAULT}/pods"


def event(name: str) -> Object:
    about = {"kind": "Pod", "namespace": "default", "name": name}
    return {"metadata": {"name": name}, "involvedObject": about}


class Api:
    """Keeps one connection for each thread, to any of the endpoints. `is_transient` selects the codes to retry."""

    def __init__(
        self, endpoints: list[str], tls: ssl.SSLContext, timeout: float, is_transient: Callable[[int], bool]
    ) -> None:
        self.endpoints, self.tls, self.timeout, self.is_transient = endpoints, tls, timeout, is_transient
        self.headers: dict[str, str] = {}
        self.local = threading.local()

    def connect(self, timeout: float | None) -> http.client.HTTPSConnection:
        return http.client.HTTPSConnection(random.choice(self.endpoints), context=self.tls, timeout=timeout)

    def send(self, method: str, path: str, body: Object | None = None, media: str = JSON) -> Response:
        """Makes one attempt."""
        return self.exchange(method, path, None if body is None else json.dumps(body), {"Content-Type": media})[0]

    def exchange(self, method: str, path: str, text: str | None, headers: dict[str, str]) -> tuple[Response, list[str]]:
        """Like `send`, for any body and headers. Also returns the response's warnings."""
        connection = getattr(self.local, "connection", None)
        if connection and time.monotonic() - self.local.used > LONGEST_IDLE_SECONDS:
            connection.close()
        self.local.used = time.monotonic()
        if not connection or is_closed(connection):
            connection = self.local.connection = self.connect(self.timeout)
        try:
            connection.request(method, path, text, self.headers | headers)
            response = connection.getresponse()
            return read(response), response.headers.get_all("Warning", [])
        except CONNECTION_ERRORS as error:
            connection.close()
            return (0, {"message": repr(error)}), []

    def request(
        self, method: str, path: str, body: Object | None = None, media: str = JSON, retry: bool = True
    ) -> Response:
        """Retries while the servers are unavailable; without `retry`, only while none answers."""
        is_repeated = False

        def attempt() -> Response | None:
            nonlocal is_repeated
            code, answer = self.send(method, path, body, media)
            if is_repeated and body and method == "POST" and answer.get("reason") == "AlreadyExists":
                return self.request("GET", f"{path}/{body['metadata']['name']}")
            is_repeated = True
            return None if self.is_transient(code) and (retry or code == 0) else (code, answer)

        return wait(f"an API server answers {method} {path}", attempt, 240, 0.5)

    def require(self, method: str, path: str, body: Object | None = None, media: str = JSON) -> Object:
        code, answer = self.request(method, path, body, media)
        if not 200 <= code < 300:
            raise Failure(f"{method} {path}: {code} {answer.get('message', answer)}")
        return answer

    def watch(self, path: str, version: int | str) -> Iterator[Object]:
        """Yields events until the connection ends. A refusal is an event of the type ERROR."""
        with contextlib.suppress(*CONNECTION_ERRORS), contextlib.closing(self.connect(None)) as connection:
            connection.request("GET", f"{path}?watch=1&allowWatchBookmarks=1&resourceVersion={version}")
            response = connection.getresponse()
            if response.status == 200:
                yield from (json.loads(line) for line in response if line.endswith(b"\n"))
            else:
                yield {"type": "ERROR", "object": read(response)[1]}


def read(response: http.client.HTTPResponse) -> Response:
    text = response.read().decode(errors="replace")
    return response.status, json.loads(text) if text.startswith("{") else {"text": text}


def is_closed(connection: http.client.HTTPSConnection) -> bool:
    """An idle connection is readable only once the server has closed it."""
    if connection.sock is None:
        return True
    poll = select.poll()
    poll.register(connection.sock, select.POLLIN)
    return bool(poll.poll(0))
