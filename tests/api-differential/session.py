"""Sends one scenario's requests to one server, and hides what differs between any two servers."""

import contextlib
import json
import re
import time
import urllib.parse
from dataclasses import dataclass
from typing import Any

from harness.api import JSON, MERGE_PATCH, Api, Object
from harness.commands import Timeout, wait
from scenario import ABSENT, CRDS, NAME, PATCH_TYPES, UID, VERSION, Step, edited, lookup

WAIT_SECONDS = 30
# In the place of a resourceVersion that is as before, and of one that is all that has changed.
UNCHANGED, REWRITTEN = "<unchanged>", "<rewritten>"
STARTED = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime())
TIME = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+Z")
# Version 4, which no manifest of the suite's own has.
RANDOM_UID = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}")
GENERATED_NAME = re.compile(r"(generated-|Not_Valid-)[a-z0-9]{5}\b")
CLUSTER_IP, NODE_PORT = re.compile(r"\b10\.96\.\d+\.\d+"), re.compile(r'(odePort": )3[0-2]\d{3}\b')


@dataclass(frozen=True)
class Answer:
    # 0 if the server did not answer.
    code: int
    body: Object
    warnings: list[str]

    @property
    def is_success(self) -> bool:
        return 200 <= self.code < 300


def compact(value: Any) -> str:
    """As Go writes it, since stock compares a RawExtension byte by byte."""
    return json.dumps(value, separators=(",", ":"))


def progress(before: Object, after: Object) -> str:
    path = ("metadata", "resourceVersion")
    if lookup(before, path) == lookup(after, path):
        return UNCHANGED
    return REWRITTEN if edited(before, path, ABSENT) == edited(after, path, ABSENT) else "<changed>"


class Session:
    def __init__(self, api: Api, name: str, constants: dict[str, str]) -> None:
        self.api, self.name, self.constants = api, name, constants | {NAME: name}
        # The last answer for each object, by UID.
        self.seen: dict[str, Object] = {}
        # The first resourceVersion of each object that the scenario has created, by URL.
        self.created: dict[str, str] = {}

    def run(self, step: Step) -> Answer:
        url = urllib.parse.quote(step.url.replace(NAME, self.name), safe="/?&=:")
        if step.until:
            return self.wait_until(step, url)
        if step.verb == "WATCH":
            return self.watch(url)
        answer = self.send(step, url)
        metadata = answer.body.get("metadata") or {}
        if answer.code == 201 and step.is_write and metadata.get("resourceVersion"):
            path = url.split("?")[0] + f"/{metadata['name']}" * (step.verb == "POST")
            self.created.setdefault(path, metadata["resourceVersion"])
        body = self.normalized(answer.body, self.seen, is_stored="dryRun=All" not in url)
        return Answer(answer.code, body, sorted(self.masked(answer.warnings)))

    def send(self, step: Step, url: str) -> Answer:
        text = None if step.body is None else step.body if isinstance(step.body, str) else compact(step.body)
        values = self.constants
        if step.edits or (text and (UID in text or VERSION in text)):
            code, stored = self.api.send("GET", url.split("?")[0])
            if step.edits and code != 200:
                return Answer(code, stored, [])
            metadata = stored.get("metadata", {})
            values = values | {UID: metadata.get("uid", "absent"), VERSION: metadata.get("resourceVersion", "1")}
            for path, new in step.edits:
                stored = edited(stored, path, new)
            text = compact(stored) if step.edits else text
        for placeholder, value in values.items():
            text = text and text.replace(placeholder, value)
        headers = {
            "Content-Type": PATCH_TYPES.get(step.verb, JSON),
            "Accept": step.accept,
            "User-Agent": "differential",
        }
        (code, body), warnings = self.api.exchange(
            "PATCH" if step.verb in PATCH_TYPES else step.verb, url, text, headers
        )
        return Answer(code, body, warnings)

    def read(self, step: Step) -> Object:
        return self.api.send("GET", step.url.split("?")[0].replace(NAME, self.name))[1]

    def wait_until(self, step: Step, url: str) -> Answer:
        try:
            wait(step.until, lambda: step.until in repr(self.send(step, url)), WAIT_SECONDS)
        except Timeout:
            return Answer(504, {"message": f"no answer had {step.until!r}: {self.send(step, url)}"}, [])
        return Answer(200, {}, [])

    def watch(self, url: str) -> Answer:
        """The object must be gone, so that DELETED ends its events."""
        events, seen = [], dict[str, Object]()
        url += f"&watch=1&timeoutSeconds=5&resourceVersion={next(iter(self.created.values()), '')}"
        with contextlib.closing(self.api.connect(WAIT_SECONDS)) as connection:
            connection.request("GET", url)
            response = connection.getresponse()
            for event in map(json.loads, response) if response.status == 200 else ():
                events.append(event | {"object": self.normalized(event["object"], seen, is_stored=True)})
                if event["type"] == "DELETED":
                    break
        return Answer(response.status, {"events": " ".join(event["type"] for event in events), "items": events}, [])

    def clean_up(self) -> None:
        for url in reversed(self.created):
            left = self.api.send("DELETE", f"{url}?gracePeriodSeconds=0")[1]
            if left.get("metadata", {}).get("finalizers") and not url.startswith(CRDS):
                self.api.send("PATCH", url, {"metadata": {"finalizers": None}}, MERGE_PATCH)

    def normalized(self, body: Object, seen: dict[str, Object], is_stored: bool) -> Object:
        """Replaces the resourceVersion with whether it has changed, and names the entries of managedFields.

        Their order follows their times, so it depends on when a second ends.
        """
        if not isinstance(body.get("metadata"), dict):
            return dict(self.masked(body))
        metadata = dict(body["metadata"])
        if isinstance(body.get("items"), list):
            metadata.pop("resourceVersion", None)
            body = body | {"items": [self.normalized(item, seen, is_stored) for item in body["items"]]}
        if metadata.get("resourceVersion"):
            uid = metadata.get("uid", "")
            metadata["resourceVersion"] = progress(seen.get(uid, {}), body)
            if is_stored:
                seen[uid] = body
        if entries := metadata.get("managedFields"):
            metadata["managedFields"] = named = {}
            for entry in entries:
                key = " ".join(filter(None, map(entry.get, ("manager", "operation", "apiVersion", "subresource"))))
                named[key + " again" * (key in named)] = entry
        return dict(self.masked(body | {"metadata": metadata}))

    def masked(self, value: Any) -> Any:
        """Hides the times of this run, and what a server picks at random."""
        text = TIME.sub(lambda match: "<now>" if match[0] >= STARTED else match[0], json.dumps(value))
        text = GENERATED_NAME.sub(r"\1<random>", RANDOM_UID.sub("<uid>", text))
        text = NODE_PORT.sub(r'\1"<allocated>"', CLUSTER_IP.sub("<allocated>", text))
        for placeholder, actual in self.constants.items():
            text = text.replace(actual, placeholder)
        return json.loads(text)
