"""The scenarios, in one module for each subject."""

import importlib
import pkgutil

from ..registry import SCENARIOS
from .seeded import seeded_scenario


def load(seeds):
    for module in pkgutil.iter_modules(__path__):
        importlib.import_module(f"{__name__}.{module.name}")
    return [*SCENARIOS, *map(seeded_scenario, range(seeds))]
