"""The differences from every stock version that docs/compatibility.md admits."""

from collections.abc import Iterator

from compare import Difference
from skew import Exchange, Skew, is_bookkeeping


def reviews_have_no_managers(exchange: Exchange) -> Iterator[Difference]:
    if exchange.step.url.split("?")[0].endswith("reviews"):
        yield from (one for one in exchange.differences if one.path == "metadata.managedFields")


def divisor_is_omitted(exchange: Exchange) -> Iterator[Difference]:
    found = [one for one in exchange.differences if one.path.endswith("FieldRef.divisor") and one.stock == '"0"']
    yield from found
    yield from (one for one in exchange.differences if found and is_bookkeeping(one))


DEPARTURES: list[Skew] = [reviews_have_no_managers, divisor_is_omitted]
