"""Counts the results, prints them, and decides which modes pass."""

from collections import Counter, defaultdict

from compare import Outcome
from lockstep import Result, key

EXOTIC_MODES = ("exotic", "metadata", "subresources", "deletes", "directives")
EXOTIC_LIMIT = 0.005
COLUMNS = {
    Outcome.UNANSWERED: "refused only here",
    Outcome.STORED: "stored differently",
    Outcome.ACCEPTED: "accepted only here",
    Outcome.REFUSED: "refused only here",
}
OTHER = "other code or wording"
HEADINGS = ["requests", "stock accepts", "stored differently", "accepted only here", "refused only here", OTHER, "known"]
LONGEST_LINE = 1500


class Report:
    def __init__(self) -> None:
        self.counts: dict[str, Counter[str]] = defaultdict(Counter)
        self.scenarios: Counter[str] = Counter()
        # For each signature: the example that is least exotic and shortest, and how often each mode has shown it.
        self.examples: dict[tuple[Outcome, str], Result] = {}
        self.seen: dict[tuple[Outcome, str], Counter[str]] = defaultdict(Counter)

    def add(self, results: list[Result]) -> None:
        self.scenarios[results[0].scenario.mode] += 1
        for result in results:
            # The manifest from which a scenario starts is not exotic, and must not dilute the share.
            mode = result.scenario.mode
            mode = "manifests" if result.step.is_setup and mode in EXOTIC_MODES else mode
            counts = self.counts[mode]
            counts.update({"requests": 1, "stock accepts": int(result.is_accepted), "known": int(result.is_skewed)})
            if signature := key(result):
                outcome = signature[0]
                counts[COLUMNS.get(outcome, OTHER)] += 1
                counts["unanswered"] += outcome == Outcome.UNANSWERED
                # Some fixed cases are about a code, a cause or a warning.
                counts["faults"] += outcome <= Outcome.WARNINGS if mode == "cases" else outcome.affects_storage
                self.seen[signature][mode] += 1
                self.examples[signature] = min(self.examples.get(signature, result), result, key=size)

    def worst_first(self) -> list[Result]:
        order = sorted(self.examples, key=lambda signature: (signature[0], -self.seen[signature].total(), signature))
        return [self.examples[signature] for signature in order]

    def table(self) -> str:
        rows = [["mode", "scenarios", *HEADINGS]]
        for mode, counts in self.counts.items():
            rows.append([mode, str(self.scenarios[mode]), *(str(counts[heading]) for heading in HEADINGS)])
        lines = ([f"{row[0]:12}", *map(str.rjust, row[1:], map(len, rows[0][1:]))] for row in rows)
        return "\n".join("  ".join(line) for line in lines)

    def describe(self, result: Result) -> str:
        assert result.difference
        one, scenario = result.difference, result.scenario
        modes = ", ".join(f"{count} {mode}" for mode, count in self.seen[one.outcome, one.signature].most_common())
        lines = [
            f"{one.outcome.name} {one.signature} ({modes})",
            f"  {scenario.title}: {result.step.title}".removesuffix(": "),
            *(f"    {step}" for step in scenario.steps if not step.until or step is result.step),
            *([f"  at:     {one.path}"] if one.path else []),
            f"  stock:  {one.stock}",
            f"  corten: {one.corten}",
        ]
        return "\n".join(map(shortened, lines))

    def verdicts(self) -> dict[str, bool]:
        """Whether each requirement is met."""
        verdicts = {}
        for mode, counts in self.counts.items():
            if mode not in EXOTIC_MODES:
                verdicts[f"{mode}: {counts['faults']} of {counts['requests']} requests differ"] = not counts["faults"]
        exotic = sum((self.counts.get(mode, Counter()) for mode in EXOTIC_MODES), Counter[str]())
        if exotic:
            allowed = int(EXOTIC_LIMIT * exotic["requests"])
            text = f"exotic modes: {exotic['faults']} of {exotic['requests']} requests differ, and {allowed} may"
            verdicts[text] = exotic["faults"] <= allowed and not exotic["unanswered"]
        return verdicts


def shortened(text: str) -> str:
    line = text.replace("\n", "\\n")
    return line if len(line) <= LONGEST_LINE else f"{line[:LONGEST_LINE]}..."


def size(result: Result) -> tuple[bool, int]:
    return result.scenario.mode in EXOTIC_MODES, sum(len(str(step)) for step in result.scenario.steps)
