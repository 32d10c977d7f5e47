"""A summary for each plant, sensor and shift."""

import json
from collections.abc import Callable
from dataclasses import asdict, dataclass
from datetime import datetime, timedelta, timezone
from zoneinfo import ZoneInfo

from wattle_sdk import config, sql

FIRST_SHIFT = timedelta(hours=6)
SHIFTS = ("early", "late", "night")  # of 8 hours each


@dataclass
class Summary:
    plant: str
    sensor: str
    shift: str
    readings: int
    mean: float
    peak: float


def shift_of(at: str, zone: str) -> str:
    """Names the shift of a time in UTC. A night shift belongs to the day on which it began."""
    utc = datetime.strptime(at, "%Y-%m-%d %H:%M:%S").replace(tzinfo=timezone.utc)
    shifted = utc.astimezone(ZoneInfo(zone)) - FIRST_SHIFT
    return f"{shifted:%Y-%m-%d} {SHIFTS[shifted.hour // 8]}"


def add(plant: str, sensor: str, celsius: float, at: str) -> None:
    sql.Database().execute(
        """INSERT INTO summaries (plant, sensor, shift, readings, total, peak) VALUES ($1, $2, $3, 1, $4, $4)
           ON CONFLICT DO UPDATE SET readings = readings + 1, total = total + $4, peak = max(peak, $4)""",
        plant,
        sensor,
        shift_of(at, config.require("zone")),
        celsius,
    )


def report(post: Callable[[bytes], None]) -> None:
    """Posts the summaries that have changed, which includes earlier shifts after a line was down."""
    db = sql.Database()
    changed = db.query(
        Summary,
        """SELECT plant, sensor, shift, readings, total / readings AS mean, peak FROM summaries
           WHERE reported < readings ORDER BY shift LIMIT 1000""",
    )
    if not changed:
        return
    post(json.dumps([asdict(summary) for summary in changed]).encode())
    with db.transaction() as tx:
        for summary in changed:
            update = "UPDATE summaries SET reported = $1 WHERE plant = $2 AND sensor = $3 AND shift = $4"
            tx.execute(update, summary.readings, summary.plant, summary.sensor, summary.shift)
