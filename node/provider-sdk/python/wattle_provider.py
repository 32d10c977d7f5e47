"""Providers of Wattle in Python. A node starts the program and sends it requests over a socket.

A key-value store has the methods of `KeyValue`, and its program calls `serve`:

    #!/usr/bin/env python3
    from wattle_provider import KeyValue, serve

    class Memory(KeyValue):
        ...

    serve(lambda welcome: Memory())

The other contracts have `Databases`, `Containers`, `Broker` and `Models`.

Requires Python 3.8 or later, and has no dependencies.
"""

import base64
import json
import socket
import struct
import sys
import threading
from typing import NamedTuple, Optional

PROTOCOL = 1
MAX_HEAD = 32 << 20
MAX_DATA = 16 << 20

# Requests are handled one at a time, except for databases and brokers. This many may wait in the socket.
REQUESTS = 16


class Error(Exception):
    """An error of one of the contract's kinds, by its WIT name: `Error("constraint", "duplicate key")`."""

    def __init__(self, kind: str, why: str):
        super().__init__(why)
        self.kind = kind


class KeyValue:
    """A key-value store with the semantics of `wasi:keyvalue`. Keys are text, values bytes.

    An exception in a method becomes an error for the calling component.
    """

    def get(self, bucket, key):
        """Returns the value, or None."""
        raise NotImplementedError

    def set(self, bucket, key, value):
        """Sets a value, replacing any existing one."""
        raise NotImplementedError

    def delete(self, bucket, key):
        """Deletes a key. A missing key is not an error."""
        raise NotImplementedError

    def increment(self, bucket, key, delta):
        """Adds `delta` to the value, a number in decimal digits, and returns the sum. A missing value counts as 0."""
        raise NotImplementedError

    def list_keys(self, bucket, cursor):
        """Returns at most 1,000 keys after `cursor` (None at first), and the next cursor: an integer or None."""
        raise NotImplementedError

    def all_keys(self, start):
        """Returns at most 1,000 (bucket, key) pairs from `start` (None at first), and the next start: text or None."""
        raise NotImplementedError

    def exists(self, bucket, key):
        return self.get(bucket, key) is not None

    def get_many(self, bucket, keys):
        return [self.get(bucket, key) for key in keys]

    def set_many(self, bucket, pairs):
        for key, value in pairs:
            self.set(bucket, key, value)

    def delete_many(self, bucket, keys):
        for key in keys:
            self.delete(bucket, key)

    def increment_signed(self, bucket, key, delta):
        """Like `increment`, for counters from -2**63 to 2**64 - 1. It keeps the key's expiry."""
        if delta < 0:
            raise _unsupported("negative increments")
        return self.increment(bucket, key, delta)

    def compare_and_swap(self, bucket, key, expected, value):
        """Atomically sets `value` if the key has the `expected` value or None, and keeps its expiry. Returns the old value."""
        raise _unsupported("compare-and-swap")

    def set_expiring(self, bucket, key, value, ttl_millis):
        """Sets a value that expires. All methods must then treat an expired key as missing, and `set` removes the expiry."""
        raise _unsupported("expiry")

    def expire(self, bucket, key, ttl_millis):
        """Replaces the time to live of a key, or makes it permanent with None. Returns whether it exists."""
        raise _unsupported("expiry")

    def time_to_live(self, bucket, key):
        """Returns whether the key exists, and the whole milliseconds until it expires or None."""
        return self.exists(bucket, key), None

    def health(self):
        """Raises an error if the provider is unhealthy. Called every few seconds."""


class Databases:
    """SQL databases with the semantics of `wattle:sql`. Values are None, bool, int, float, str and bytes.

    Each request runs in its own thread, because a statement may wait for a transaction that another request ends.
    """

    def begin(self, database: str) -> "Transaction":
        """Begins a transaction. A standalone statement gets its own."""
        raise NotImplementedError

    def health(self) -> None:
        """Raises an error if the provider is unhealthy. Called every few seconds."""


class Transaction:
    """An open transaction. One thread at a time uses it. A statement that raises an error ends it."""

    def query(self, statement: str, parameters: list) -> tuple:
        """Returns the column names and the rows. Parameters are `$1`, `$2` and so on."""
        raise NotImplementedError

    def execute(self, statement: str, parameters: list) -> int:
        """Returns the number of rows inserted, changed or deleted."""
        raise NotImplementedError

    def commit(self) -> None:
        raise NotImplementedError

    def roll_back(self) -> None:
        raise NotImplementedError


class Containers:
    """Containers with the semantics of `wasi:blobstore`. The node checks that one exists before using its objects."""

    def create(self, container: str) -> None:
        """Creates the container, unless it exists."""
        raise NotImplementedError

    def created(self, container: str):
        """Returns the creation time in whole seconds since the Unix epoch (0 if unknown), or None if it is missing."""
        raise NotImplementedError

    def remove(self, container: str) -> None:
        """Deletes the container and its objects. A missing container is not an error."""
        raise NotImplementedError

    def list(self, container: str, start) -> tuple:
        """Returns at most 1,000 names after `start` (None at first), and the next start: text or None."""
        raise NotImplementedError

    def info(self, container: str, name: str):
        """Returns a dict of `size`, `created` and `version` (text that changes with the object), or None."""
        raise NotImplementedError

    def read(self, container: str, name: str, version: str, start: int, length: int) -> bytes:
        """Returns `length` bytes, which are within the object. Raises an error if its version has changed."""
        raise NotImplementedError

    def delete(self, container: str, name: str) -> None:
        """Deletes an object. A missing object is not an error."""
        raise NotImplementedError

    def upload(self, container: str, name: str):
        """Returns an upload with `append(bytes)`, `finish()` and `cancel()`. Readers see the object once finished."""
        raise NotImplementedError

    def health(self) -> None:
        """Raises an error if the provider is unhealthy. Called every few seconds."""


class Models:
    """Models with the semantics of `wattle:inference`. Callers that need no particular model use `default`.

    Each method returns a dict with the `model`'s name, the number of tokens `read`, and the keys in its docstring.
    """

    def embed(self, model: str, texts: list) -> dict:
        """`vectors`: a list of numbers for each text."""
        raise Error("unsupported", "the models of this provider can't `embed`")

    def classify(self, model: str, texts: list) -> dict:
        """`labels`: for each text, pairs of a label and its score from 0 to 1."""
        raise Error("unsupported", "the models of this provider can't `classify`")

    def generate(self, model: str, messages: list, max_tokens, temperature) -> dict:
        """`text`, the tokens `written`, and its `finish`: `stop` or `length`. Messages are dicts of `role` and `text`."""
        raise Error("unsupported", "the models of this provider can't `generate`")

    def health(self) -> None:
        """Raises an error if the provider is unhealthy. Called every few seconds."""


class Message(NamedTuple):
    """A message to a broker, or from it."""

    # The subject, with dots between its tokens.
    subject: str
    body: bytes
    # None for a live message. The message id when publishing; the receipt for the acknowledgement when receiving.
    id: Optional[str] = None
    # Must be returned with the message. A mesh uses it to recognize messages that its own bridges sent out.
    mark: Optional[str] = None


class Broker:
    """A broker for `wattle:messaging`. Each request runs in its own thread."""

    def publish(self, message: Message) -> None:
        """Publishes a message, and returns once a durable one is stored.

        An `Error` of the kind `bad-subject`, `not-allowed` or `too-large` rejects this message; after any other, the
        node retries indefinitely.
        """
        raise NotImplementedError

    def subscribe(self, name: str, subjects: list) -> "Subscription":
        """Starts a subscription.

        `name` is the same on all nodes and across restarts: subscriptions with the same name share their messages,
        and a new one receives those that the last did not acknowledge. The node skips messages that match none of
        `subjects`. If that is empty, the provider has no subscriber, and the state kept under `name` can be deleted.
        """
        raise NotImplementedError

    def health(self) -> None:
        """Raises an error if the provider is unhealthy. Called every few seconds."""


class Subscription:
    """One node's subscription. Messages may be acknowledged while `receive` is waiting."""

    def receive(self, wait: float) -> Optional[Message]:
        """Returns the next message, or None after `wait` seconds. After an error, the node subscribes again."""
        raise NotImplementedError

    def acknowledge(self, receipt: str) -> None:
        """Acknowledges the message with this `id`, which is now on the node's disk."""

    def close(self) -> None:
        """Called when the node unsubscribes."""


def serve(open_store, connection=None):
    """Serves the node that started this program, until the node has no more requests.

    `open_store` receives the node's first message: `provider`, `settings` (with secrets) and `folder`.
    """
    # The node passes its socket as standard input.
    connection = connection or socket.socket(fileno=sys.stdin.fileno())
    reader = connection.makefile("rb")
    first = _read(reader)
    if first is None:
        return
    greeting = {"protocol": PROTOCOL, "requests": REQUESTS}
    try:
        store = open_store(first[0])
    except Exception as error:
        connection.sendall(_frame(dict(greeting, error=_text(error))))
        raise
    if isinstance(store, KeyValue):
        greeting["features"] = ["atomics"]
    connection.sendall(_frame(greeting))
    perform = _performer(store)
    writing, threads = threading.Lock(), []

    def answer(head, data):
        frame = _answered(store, perform, head, data)
        with writing:
            connection.sendall(frame)

    while True:
        request = _read(reader)
        if request is None:
            return
        if request[0]["do"] == "drain":
            for thread in threads:
                thread.join()
            return answer(*request)
        if isinstance(store, (Databases, Broker)):
            threads = [thread for thread in threads if thread.is_alive()]
            threads.append(threading.Thread(target=answer, args=request, daemon=True))
            threads[-1].start()
        else:
            answer(*request)


def _answered(store, perform, head, data):
    """Handles a request and returns the response frame."""
    try:
        if head["do"] == "health":
            store.health()
        answer, values = ({}, []) if head["do"] in ("health", "drain") else perform(head, data)
        return _frame(dict(answer, id=head["id"]), values)
    except Exception as error:
        kind = {"kind": error.kind} if isinstance(error, Error) else {}
        return _frame(dict(kind, error=_text(error), id=head["id"]))


def _performer(store):
    """Returns the request handler for the provider's contract."""
    # Open uploads, subscriptions and idle transactions, by number.
    begun = {}
    if isinstance(store, Databases):
        return lambda head, data: (_perform_sql(store, begun, head), [])
    if isinstance(store, Containers):
        return lambda head, data: _perform_blobs(store, begun, head, data)
    if isinstance(store, Broker):
        return lambda head, data: _perform_messages(store, begun, head, data)
    if isinstance(store, Models):
        return lambda head, data: ({"inferred": _infer(store, head)}, [])
    return lambda head, data: _perform(store, head, data)


def _perform_sql(databases, begun, head):
    what, number = head["do"], head.get("transaction")
    if what == "begin":
        begun[number] = databases.begin(head["database"])
        return {}
    if what not in ("query", "execute", "commit", "roll-back"):
        raise _unknown(what)
    transaction = databases.begin(head["database"]) if number is None else begun.pop(number, None)
    if what == "roll-back":
        if transaction is not None:
            transaction.roll_back()
        return {}
    if transaction is None:
        raise Error("rolled-back", "the transaction is over")
    try:
        answer = {} if what == "commit" else _run(transaction, head)
        if what == "commit" or number is None:
            transaction.commit()
        else:
            begun[number] = transaction
        return answer
    except Exception:
        transaction.roll_back()
        raise


def _run(transaction, head):
    parameters = [base64.b64decode(one["blob"]) if isinstance(one, dict) else one for one in head["parameters"]]
    if head["do"] == "execute":
        return {"number": transaction.execute(head["statement"], parameters)}
    columns, rows = transaction.query(head["statement"], parameters)
    return {"rows": {"columns": list(columns), "values": [[_sql_value(one) for one in row] for row in rows]}}


def _sql_value(value):
    if isinstance(value, (bytes, bytearray, memoryview)):
        return {"blob": base64.b64encode(value).decode()}
    # Decimals, dates and all other types are sent as text.
    return value if value is None or isinstance(value, (int, float)) else str(value)


def _perform_blobs(containers, begun, head, data):
    what, container, name, number = head["do"], head.get("container"), head.get("object"), head.get("upload")
    if what == "create-container":
        containers.create(container)
    elif what == "container-info":
        return {"created": containers.created(container)}, []
    elif what == "delete-container":
        containers.remove(container)
    elif what == "list-objects":
        names, start = containers.list(container, head.get("from"))
        return {"keys": names, "next": start}, []
    elif what == "object-info":
        return {"object": containers.info(container, name)}, []
    elif what == "read":
        return {}, [containers.read(container, name, head["version"], head["start"], head["length"])]
    elif what == "delete-objects":
        for name in head["objects"]:
            containers.delete(container, name)
    elif what == "begin-upload":
        begun[number] = containers.upload(container, name)
    elif what == "append":
        begun[number].append(data)
    elif what == "finish-upload":
        begun[number].finish()
        del begun[number]
    elif what == "cancel-upload":
        if number in begun:
            begun.pop(number).cancel()
    else:
        raise _unknown(what)
    return {}, []


def _perform_messages(broker, begun, head, data):
    what, number = head["do"], head.get("subscription")
    if what == "publish":
        broker.publish(Message(head["subject"], data, head.get("message_id"), head.get("mark")))
    elif what == "subscribe":
        begun[number] = broker.subscribe(head["name"], head["subjects"])
    elif what == "receive":
        message = begun[number].receive(head["wait"] / 1000)
        if message is not None:
            return {"message": {"subject": message.subject, "mark": message.mark, "receipt": message.id}}, [message.body]
    elif what == "acknowledge":
        begun[number].acknowledge(head["receipt"])
    elif what == "unsubscribe":
        if number in begun:
            begun.pop(number).close()
    else:
        raise _unknown(what)
    return {}, []


def _infer(models, head):
    what, model = head["do"], head.get("model")
    if what == "embed":
        return models.embed(model, head["texts"])
    if what == "classify":
        return models.classify(model, head["texts"])
    if what == "generate":
        return models.generate(model, head["messages"], head.get("max_tokens"), head.get("temperature"))
    raise _unknown(what)


def _unknown(what):
    return ValueError("this provider does not know the request `%s`" % what)


def _unsupported(what):
    return ValueError("this provider does not support %s" % what)


def _perform(store, head, data):
    """Handles a key-value request. Returns the response and its values."""
    what, bucket, key = head["do"], head.get("bucket"), head.get("key")
    if what == "get":
        return _values([store.get(bucket, key)])
    if what == "set":
        store.set(bucket, key, data)
    elif what == "delete":
        store.delete(bucket, key)
    elif what == "exists":
        return {"exists": bool(store.exists(bucket, key))}, []
    elif what == "list-keys":
        keys, cursor = store.list_keys(bucket, head.get("cursor"))
        return {"keys": keys, "cursor": cursor}, []
    elif what == "increment" and not isinstance(store, KeyValue):
        return {"number": store.increment(bucket, key, head["delta"])}, []
    elif what in ("increment", "decrement"):
        number = store.increment_signed(bucket, key, head["delta"] if what == "increment" else -head["delta"])
        return {"signed" if number < 0 else "number": number}, []
    elif what == "swap":
        size = head.get("expected")
        return _values([store.compare_and_swap(bucket, key, None if size is None else data[:size], data[size or 0 :])])
    elif what == "set-expiring":
        store.set_expiring(bucket, key, data, head["ttl"])
    elif what == "expire":
        return {"exists": bool(store.expire(bucket, key, head.get("ttl")))}, []
    elif what == "time-to-live":
        exists, millis = store.time_to_live(bucket, key)
        return {"exists": bool(exists), "number": millis}, []
    elif what == "get-many":
        return _values(store.get_many(bucket, head["keys"]))
    elif what == "set-many":
        pairs, start = [], 0
        for key, size in zip(head["keys"], head["sizes"]):
            pairs.append((key, data[start : start + size]))
            start += size
        store.set_many(bucket, pairs)
    elif what == "delete-many":
        store.delete_many(bucket, head["keys"])
    elif what == "all-keys":
        pairs, start = store.all_keys(head.get("from"))
        return {"pairs": pairs, "next": start}, []
    else:
        raise _unknown(what)
    return {}, []


def _values(values):
    sizes = [None if value is None else len(value) for value in values]
    return {"sizes": sizes}, [value for value in values if value is not None]


def _text(error):
    return str(error) or type(error).__name__


def _read(reader):
    """Returns the head and data of the next frame, or None if the node has closed the connection."""
    prefix = reader.read(8)
    if len(prefix) < 8:
        return None
    head, data = struct.unpack(">II", prefix)
    if head > MAX_HEAD or data > MAX_DATA:
        raise ValueError("a frame exceeds the size limit")
    head, data = reader.read(head), reader.read(data)
    return json.loads(head), data


def _frame(head, values=()):
    head = json.dumps(head, allow_nan=False).encode()
    data = b"".join(values)
    if len(head) > MAX_HEAD or len(data) > MAX_DATA:
        raise Error("too-large", "the answer has more than %d bytes" % MAX_DATA)
    return struct.pack(">II", len(head), len(data)) + head + data
