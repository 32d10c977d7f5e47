"""The office: receives the plants' readings and alarms, and reports summaries to the ERP system."""

import erp
import summaries
from wattle_sdk import config, messages, sql, timers


@messages.handler
def on_message(message: messages.Message) -> None:
    """The subscription's `inbox` makes these statements take effect together, and once."""
    plant = messages.origin() or messages.reject("the message comes from no site")
    reading = message.json()
    row = (plant, reading["sensor"], reading["celsius"], reading["at"])
    db = sql.Database()
    if message.subject == "escalations":
        db.execute("INSERT INTO escalations (plant, sensor, celsius, at) VALUES ($1, $2, $3, $4)", *row)
        print(f"nobody at {plant} has acknowledged the alarm of {reading['sensor']}", flush=True)
    else:
        db.execute("INSERT INTO readings VALUES ($1, $2, $3, $4)", *row)
        summaries.add(*row)


@timers.handler
def on_timer(_: timers.Firing) -> None:
    url = config.require("erp")
    summaries.report(lambda body: erp.post(url, body))
