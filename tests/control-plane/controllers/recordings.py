"""Stock's results, in one file of recordings/ for each subject.

A scenario (`=`) is a series of labelled observations (`@`), each a set of lines. Only the lines that
appeared (`+`) or disappeared (`-`) since the last observation of the same label are stored.
"""

import threading
from pathlib import Path

DIRECTORY = Path(__file__).resolve().parent / "recordings"
WRITE_LOCK = threading.Lock()


def load():
    """Returns the (label, lines) pairs of each scenario."""
    return {name: series for file in DIRECTORY.glob("*.txt") for name, series in parse(file).items()}


def save(scenario, observations):
    file = DIRECTORY / f"{scenario.subject}.txt"
    with WRITE_LOCK:
        recorded = (parse(file) if file.exists() else {}) | {scenario.recording: observations}
        file.write_text("".join(f"{line}\n" for name in sorted(recorded) for line in render(name, recorded[name])))


def changes(old, new):
    return [f"- {line}" for line in sorted(old - new)] + [f"+ {line}" for line in sorted(new - old)]


def render(name, observations):
    yield f"= {name}"
    latest = {}
    for label, lines in observations:
        yield f"@ {label}"
        yield from changes(latest.get(label, set()), lines)
        latest[label] = lines


def parse(file):
    recorded = {}
    for line in file.read_text().splitlines():
        mark, text = line[0], line[2:]
        if mark == "=":
            observations = recorded[text] = []
            latest = {}
        elif mark == "@":
            lines = latest[text] = set(latest.get(text, ()))
            observations.append((text, lines))
        elif mark == "+":
            lines.add(text)
        else:
            lines.remove(text)
    return recorded
