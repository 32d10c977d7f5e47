#!/usr/bin/env python3
"""A stream of Redis 6.2 or later as a broker. Its entries have the fields `subject` and `body`, and are kept for a week.

Settings: `host`, `port`, `stream`, `max_bytes` of a body, and the secret `password`.
"""

import socket
import threading
import time

from wattle_provider import Broker, Error, Message, Subscription, serve

KEPT_SECONDS = 7 * 24 * 3600
# A message that another node has received and not acknowledged for this long is taken over.
ABANDONED_MILLIS = 30_000


class Redis:
    """One connection, opened on demand."""

    def __init__(self, settings: dict):
        self.address = (settings.get("host", "localhost"), int(settings.get("port", 6379)))
        self.password = settings.get("password")
        self.turn, self.file = threading.Lock(), None

    def ask(self, *words):
        with self.turn:
            try:
                if self.file is None:
                    with socket.create_connection(self.address, timeout=5) as connection:
                        self.file = connection.makefile("rwb")
                    if self.password:
                        self.command("AUTH", self.password)
                return self.command(*words)
            except OSError as error:
                self.file = None
                raise Error("other", "Redis at %s:%d: %s" % (*self.address, error)) from None

    def command(self, *words):
        words = [word if isinstance(word, bytes) else str(word).encode() for word in words]
        self.file.write(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words))
        self.file.flush()
        return self.reply()

    def reply(self):
        line = self.file.readline()
        kind, text = line[:1], line[1:-2]
        if kind == b"-" and text.startswith(b"BUSYGROUP"):
            return None
        if kind in (b"-", b""):
            raise OSError(text.decode(errors="replace") or "the server closed the connection")
        if kind in (b"+", b":"):
            return text
        if int(text) < 0:
            return None
        return self.file.read(int(text) + 2)[:-2] if kind == b"$" else [self.reply() for _ in range(int(text))]


class Stream(Broker):
    def __init__(self, settings: dict):
        self.settings, self.redis = settings, Redis(settings)
        self.key = settings.get("stream", "wattle")
        self.max_bytes = int(settings.get("max_bytes", 512 << 10))

    def publish(self, message: Message) -> None:
        if len(message.body) > self.max_bytes:
            raise Error("too-large", "the message has %d bytes, and the stream takes %d" % (len(message.body), self.max_bytes))
        oldest = int((time.time() - KEPT_SECONDS) * 1000)
        mark = ("mark", message.mark) if message.mark else ()
        self.redis.ask("XADD", self.key, "MINID", "~", oldest, "*", "subject", message.subject, "body", message.body, *mark)

    def subscribe(self, name: str, subjects: list) -> Subscription:
        self.redis.ask("XGROUP", "CREATE", self.key, name, "$", "MKSTREAM")
        if not subjects:
            self.redis.ask("XGROUP", "DESTROY", self.key, name)
            return Idle(self)
        return Group(self, name)

    def health(self) -> None:
        self.redis.ask("PING")


class Idle(Subscription):
    """The subscription of a provider without subscribers. It only notices when Redis is gone."""

    def __init__(self, stream: Stream):
        self.stream = stream

    def receive(self, wait: float):
        time.sleep(wait)
        self.stream.health()


class Group(Subscription):
    def __init__(self, stream: Stream, name: str):
        # A blocking read occupies its connection, so use a separate one.
        self.redis, self.reading = stream.redis, Redis(stream.settings)
        self.key, self.name, self.open, self.next_claim = stream.key, name, set(), 0.0

    def receive(self, wait: float):
        entries = self.abandoned()
        if not entries:
            group, millis = ("GROUP", self.name, "node"), max(1, int(wait * 1000))
            found = self.reading.ask("XREADGROUP", *group, "COUNT", 1, "BLOCK", millis, "STREAMS", self.key, ">")
            entries = found[0][1] if found else []
        if not entries or not entries[0]:
            return None
        receipt, words = entries[0][0].decode(), entries[0][1]
        fields = dict(zip(words[::2], words[1::2]))
        subject, mark = (fields.get(name, b"").decode(errors="replace") for name in (b"subject", b"mark"))
        self.open.add(receipt)
        return Message(subject, fields.get(b"body", b""), receipt, mark or None)

    def abandoned(self) -> list:
        if time.monotonic() < self.next_claim:
            return []
        entries = self.reading.ask("XAUTOCLAIM", self.key, self.name, "node", ABANDONED_MILLIS, 0, "COUNT", 1)[1]
        self.next_claim = 0.0 if entries else time.monotonic() + 1
        return entries

    def acknowledge(self, receipt: str) -> None:
        self.redis.ask("XACK", self.key, self.name, receipt)
        self.open.discard(receipt)

    def close(self) -> None:
        if self.open:
            self.redis.ask("XCLAIM", self.key, self.name, "node", 0, *list(self.open), "IDLE", ABANDONED_MILLIS, "JUSTID")


if __name__ == "__main__":
    serve(lambda welcome: Stream(welcome["settings"]))
