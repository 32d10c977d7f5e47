"""Gives each instance its own random numbers.

componentize-py seeds only the generator behind the functions of `random` anew. Any other that top-level code creates
would repeat its sequence in every instance.
"""

import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any
from weakref import WeakValueDictionary


@contextmanager
def renewed_in_each_instance() -> Iterator[Callable[[random.Random], bool]]:
    """Finds the generators that the block leaves with a seed from the system, and yields a test for them."""
    generators: WeakValueDictionary[int, random.Random] = WeakValueDictionary()
    seed_one, set_state, seed_shared = random.Random.seed, random.Random.setstate, random.seed

    def note_seed(self: random.Random, a: Any = None, version: int = 2) -> None:
        generators.pop(id(self), None)
        if a is None:
            generators[id(self)] = self
        seed_one(self, a, version)

    def note_state(self: random.Random, state: Any) -> None:
        generators.pop(id(self), None)
        set_state(self, state)

    def start() -> None:
        random.seed = seed_shared
        seed_shared()
        for generator in generators.values():
            seed_one(generator)

    random.Random.seed, random.Random.setstate = note_seed, note_state  # type: ignore[method-assign]
    yield lambda generator: id(generator) in generators
    random.Random.seed, random.Random.setstate = seed_one, set_state  # type: ignore[method-assign]
    # componentize-py looks this function up next, and calls it when an instance starts.
    random.seed = start  # type: ignore[assignment]
