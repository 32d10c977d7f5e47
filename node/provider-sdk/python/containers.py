#!/usr/bin/env python3
"""In-memory containers: a mock for the tests of an app. The data is lost when the process exits."""

import itertools
import time

from wattle_provider import Containers, serve

PAGE = 1000
VERSIONS = itertools.count()


class Memory(Containers):
    def __init__(self):
        # For each container: its creation time, and its objects with their metadata and data.
        self.made = {}
        self.objects = {}

    def create(self, container: str) -> None:
        self.made.setdefault(container, int(time.time()))
        self.objects.setdefault(container, {})

    def created(self, container: str):
        return self.made.get(container)

    def remove(self, container: str) -> None:
        self.made.pop(container, None)
        self.objects.pop(container, None)

    def list(self, container: str, start) -> tuple:
        names = sorted(name for name in self.objects[container] if start is None or name > start)
        return names[:PAGE], names[PAGE - 1] if len(names) > PAGE else None

    def info(self, container: str, name: str):
        return self.objects[container].get(name, [None])[0]

    def read(self, container: str, name: str, version: str, start: int, length: int) -> bytes:
        info, data = self.objects[container].get(name, ({}, b""))
        if info.get("version") != version:
            raise ValueError("`%s` was replaced or deleted while it was read" % name)
        return data[start : start + length]

    def delete(self, container: str, name: str) -> None:
        self.objects[container].pop(name, None)

    def upload(self, container: str, name: str) -> "Upload":
        return Upload(self.objects[container], name)


class Upload:
    def __init__(self, objects: dict, name: str):
        self.objects, self.name, self.data = objects, name, bytearray()

    def append(self, data: bytes) -> None:
        self.data += data

    def finish(self) -> None:
        info = {"size": len(self.data), "created": int(time.time()), "version": str(next(VERSIONS))}
        self.objects[self.name] = (info, bytes(self.data))

    def cancel(self) -> None:
        self.data.clear()


if __name__ == "__main__":
    serve(lambda welcome: Memory())
