"""The differences from every stock version that docs/compatibility.md admits."""

import json
import re
from collections.abc import Iterator

from compare import Difference, message
from scenario import ABSENT
from skew import BUILT_IN, Exchange, Skew, is_bookkeeping

WITHOUT_OMITEMPTY = r"(dataSource(Ref)?\.(f:)?apiGroup|azureFile\.(f:)?secretNamespace|requestPolicy\.(f:)?default)$"


def reviews_have_no_managers(exchange: Exchange) -> Iterator[Difference]:
    if exchange.step.url.split("?")[0].endswith("reviews"):
        yield from (one for one in exchange.differences if one.path == "metadata.managedFields")


def divisor_is_omitted(exchange: Exchange) -> Iterator[Difference]:
    found = [one for one in exchange.differences if one.path.endswith("FieldRef.divisor") and one.stock == '"0"']
    yield from found
    yield from (one for one in exchange.differences if found and is_bookkeeping(one))


def nothing_is_created_terminating(exchange: Exchange) -> Iterator[Difference]:
    fields = ("metadata.deletionTimestamp", "metadata.deletionGracePeriodSeconds")
    if exchange.stock.code == exchange.corten.code == 201:
        yield from (one for one in exchange.differences if one.path in fields and one.corten == json.dumps(ABSENT))


def null_is_omitted(exchange: Exchange) -> Iterator[Difference]:
    """Go writes `null` for the few optional fields that lack `omitempty`."""
    differences = [one for one in exchange.differences if one.corten == json.dumps(ABSENT)]
    named = [one for one in differences if re.search(WITHOUT_OMITEMPTY, one.path)]
    found = [one for one in named if one.stock == "null" or (one.stock == "{}" and is_bookkeeping(one))]
    yield from found
    yield from (one for one in exchange.differences if found and is_bookkeeping(one))


def empty_is_no_change(exchange: Exchange) -> Iterator[Difference]:
    """Stock counts an empty list or map in place of an absent one as a change, and then stores neither."""
    step = exchange.step
    is_emptied = re.search(r"(^|, )(add-blank|empty) (?!metadata\.)", step.title)
    is_only_rewritten = [one.path for one in exchange.differences] == ["metadata.resourceVersion"]
    is_covered = is_emptied or (is_only_rewritten and "[]" in json.dumps(step.body))
    is_built_in = re.match(BUILT_IN, step.url) and exchange.stock.is_success
    if is_covered and is_built_in and all(map(is_bookkeeping, exchange.differences)):
        yield from exchange.differences


def stateful_sets_have_max_unavailable(exchange: Exchange) -> Iterator[Difference]:
    """See docs/controllers.md. Stock drops the field before it validates it."""
    is_named = any("maxUnavailable" in f"{one.path} {one.corten}" for one in exchange.differences)
    if is_named and "/statefulsets" in exchange.step.url:
        yield from exchange.differences


def bounds_are_not_truncated(exchange: Exchange) -> Iterator[Difference]:
    """Stock makes 0 of `multipleOf: 0.5` when the value is a whole number, and then refuses that."""
    if "factor MultipleOf declared for" in message(exchange.stock):
        yield from exchange.differences


def duplicates_keep_their_managers(exchange: Exchange) -> Iterator[Difference]:
    """Stock cannot convert a list with duplicates for a manager of another version, and then drops all managers."""
    if re.search(r"(^|, )duplicate ", exchange.step.title):
        lost = ("metadata.managedFields", json.dumps(ABSENT))
        yield from (one for one in exchange.differences if (one.path, one.stock) == lost)


DEPARTURES: list[Skew] = [
    reviews_have_no_managers,
    divisor_is_omitted,
    nothing_is_created_terminating,
    null_is_omitted,
    empty_is_no_change,
    stateful_sets_have_max_unavailable,
    bounds_are_not_truncated,
    duplicates_keep_their_managers,
]
