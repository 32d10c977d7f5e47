"""Handlers for the manifest's `[[timer]]` tables."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime, timezone
from typing import Any

from ._host import export


@dataclass(frozen=True)
class Firing:
    """One of the times at which a timer is due. `timer` and `planned` identify it across attempts."""

    timer: str
    planned: datetime
    attempt: int = 1


def handler(function: Callable[[Firing], None]) -> Callable[[Firing], None]:
    """Exports a function of the component's main module. After an exception, the firing is retried."""
    export("wattle:timers/handler@0.1.0", "timers", function, _lift)
    return function


def _lift(raw: Any) -> Firing:
    return Firing(raw.timer, datetime.fromtimestamp(raw.planned / 1000, timezone.utc), raw.attempt)
