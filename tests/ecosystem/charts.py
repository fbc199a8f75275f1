"""Installs Helm charts on Corten and on a stock API server, and compares the stored objects. No Pod runs."""

import argparse
import json
from pathlib import Path

from pair import CORTEN, STOCK, client, servers

VOLATILE = {"uid", "resourceVersion", "creationTimestamp", "time", "lastTransitionTime", "caBundle"}
ALLOCATED = {"clusterIP", "clusterIPs", "nodePort", "healthCheckNodePort"}


def flatten(value, path=""):
    if isinstance(value, list) and path == ".status.conditions":
        value = {condition["type"]: condition for condition in value}
    elif isinstance(value, list) and value:
        value = dict(enumerate(value))
    if not isinstance(value, dict) or not value:
        return {path: value}
    keys = [key for key in value if key not in VOLATILE | ALLOCATED and "controller-uid" not in str(key)]
    return {name: leaf for key in keys for name, leaf in flatten(value[key], f"{path}.{key}").items()}


def install(server, chart):
    """Returns the fields of each stored object."""
    namespace = f"--namespace={chart.name}"
    flags = [namespace, "--create-namespace", "--no-hooks", "--output=json"]
    manifest = json.loads(client("helm", server, "install", chart.name, chart, *flags)).get("manifest", "")
    manifest += "\n---\n" + client("helm", server, "show", "crds", chart)
    client("kubectl", server, "wait", "crds", "--all", "--for=condition=Established", "--timeout=5m")
    client("kubectl", server, "config", "set-context", "--current", namespace)
    stored = json.loads(client("kubectl", server, "get", "--filename=-", "--output=json", stdin=manifest))
    # Without their Pods, these would block the next chart.
    client("kubectl", server, "delete", "validatingwebhookconfigurations,mutatingwebhookconfigurations", "--all")
    return {(item["kind"], item["metadata"]["name"]): flatten(item) for item in stored.get("items", [stored])}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path)
    parser.add_argument("charts", nargs="+", type=lambda path: Path(path).resolve())
    options = parser.parse_args()
    differences = 0
    with servers(options.programs):
        for chart in options.charts:
            theirs, ours = install(STOCK, chart), install(CORTEN, chart)
            assert theirs.keys() == ours.keys(), theirs.keys() ^ ours.keys()
            print(f"{chart.name}: {len(ours)} objects")
            for name, fields in ours.items():
                for path in sorted(fields.keys() | theirs[name].keys()):
                    if (found := fields.get(path)) != (expected := theirs[name].get(path)):
                        differences += 1
                        print(f"  {name} {path}: {found!r:.80}, on stock {expected!r:.80}")
    raise SystemExit(f"{differences} differences" if differences else 0)


main()
