#!/usr/bin/env python3
"""A CAN bus as a read-only message broker.

Each data frame is a live message with the subject `can.ID`, with the identifier as `candump` prints it. The body is the
time of reception (microseconds since the Unix epoch, 8 bytes, big-endian), followed by the frame's data.

Settings: either `interface`, a SocketCAN interface, or `log`, a file from `candump -l` that is replayed in a loop.
"""

from __future__ import annotations

import re
import select
import socket
import struct
import time
from collections.abc import Iterator

from wattle_provider import Broker, Error, Message, Subscription, serve

# The header of `struct can_frame` and `struct canfd_frame`, and the flags in its identifier (linux/can.h).
HEADER = struct.Struct("=IB3x")
MAX_FRAME_BYTES = 72
EXTENDED, REMOTE, ERROR = 1 << 31, 1 << 30, 1 << 29

LOG_LINE = re.compile(
    r"\((?P<time>\d+\.\d+)\) +\S+ (?P<id>[0-9A-F]{3}|[0-9A-F]{8})#"
    r"(?:R\d?|(?:#[0-9A-F])?(?P<data>(?:[0-9A-F]{2}){0,64}))(?:_[0-9A-F])?(?: [RT])?"
)
MAX_LINE_CHARACTERS = 512
REPLAY_PAUSE_SECONDS = 1.0


class Bus(Broker):
    def __init__(self, settings: dict[str, str]) -> None:
        if ("interface" in settings) == ("log" in settings):
            raise ValueError("set either `interface`, such as can0, or `log`, the path of a file from `candump -l`")
        self.settings = settings

    def publish(self, message: Message) -> None:
        raise Error("not-allowed", "this provider only reads the bus")

    def subscribe(self, name: str, subjects: list[str]) -> Subscription:
        if "log" in self.settings:
            return Replay(self.settings["log"])
        interface = self.settings["interface"]
        try:
            bus = socket.socket(socket.AF_CAN, socket.SOCK_RAW, socket.CAN_RAW)
            bus.setsockopt(socket.SOL_CAN_RAW, socket.CAN_RAW_FD_FRAMES, 1)
            bus.bind((interface,))
        except OSError as error:
            raise Error("other", f"can't open the CAN interface {interface}: {error}; see `ip link`") from None
        return Live(bus)


class Live(Subscription):
    """The frames of a socket. The kernel drops frames while its buffer is full."""

    def __init__(self, bus: socket.socket) -> None:
        self.bus = bus

    def receive(self, wait: float) -> Message | None:
        if not select.select([self.bus], [], [], wait)[0]:
            return None
        frame = self.bus.recv(MAX_FRAME_BYTES)
        number, length = HEADER.unpack_from(frame)
        if number & (REMOTE | ERROR):
            return None
        identifier = f"{number & ~EXTENDED:08X}" if number & EXTENDED else f"{number:03X}"
        return to_message(identifier, frame[HEADER.size :][:length])

    def close(self) -> None:
        self.bus.close()


class Replay(Subscription):
    """The frames of a log, at their recorded pace."""

    def __init__(self, path: str) -> None:
        self.frames = schedule(path)
        self.pending = next(self.frames)

    def receive(self, wait: float) -> Message | None:
        due, identifier, data = self.pending
        delay = max(0.0, due - time.monotonic())
        time.sleep(min(delay, wait))
        if delay > wait:
            return None
        self.pending = next(self.frames)
        return to_message(identifier, data)


def schedule(path: str) -> Iterator[tuple[float, str, bytes]]:
    """Repeats the frames of a log, each with the monotonic time at which it is due."""
    while True:
        offset = None
        for recorded, identifier, data in read_log(path):
            if offset is None:
                offset = time.monotonic() + REPLAY_PAUSE_SECONDS - recorded
            yield recorded + offset, identifier, data
        if offset is None:
            raise ValueError(f"{path} has no data frames; record some with `candump -l`")


def read_log(path: str) -> Iterator[tuple[float, str, bytes]]:
    """Yields the time, identifier and data of each data frame."""
    with open(path, encoding="ascii", errors="replace") as log:
        for number, line in enumerate(iter(lambda: log.readline(MAX_LINE_CHARACTERS), ""), start=1):
            if line.isspace():
                continue
            frame = LOG_LINE.fullmatch(line.strip().upper())
            if frame is None:
                raise ValueError(f"{path}:{number}: expected `(TIME) INTERFACE ID#DATA`, as `candump -l` writes it")
            if frame["data"] is not None and not int(frame["id"], 16) & ERROR:
                yield float(frame["time"]), frame["id"], bytes.fromhex(frame["data"])


def to_message(identifier: str, data: bytes) -> Message:
    return Message(f"can.{identifier}", (time.time_ns() // 1000).to_bytes(8, "big") + data)


if __name__ == "__main__":
    serve(lambda welcome: Bus(welcome["settings"]))
