"""A gRPC client and server of the service `test.Probe`, whose messages are plain bytes."""

import contextlib
import itertools
import queue
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc  # type: ignore

TIMEOUT_SECONDS = 30


def echo(requests: Iterator[bytes], _context: grpc.ServicerContext) -> Iterator[bytes]:
    yield from requests


def echo_and_fail(requests: Iterator[bytes], context: grpc.ServicerContext) -> Iterator[bytes]:
    yield from requests
    context.abort(grpc.StatusCode.ABORTED, "sold out")


def missing(_request: bytes, context: grpc.ServicerContext) -> None:
    context.set_trailing_metadata([("item", "7")])
    context.abort(grpc.StatusCode.NOT_FOUND, "no such item")


def serve(plain: str, secure: str, certificate: str, key: str) -> None:
    methods = {
        "Echo": grpc.stream_stream_rpc_method_handler(echo),
        "EchoAndFail": grpc.stream_stream_rpc_method_handler(echo_and_fail),
        "Missing": grpc.unary_unary_rpc_method_handler(missing),
    }
    server = grpc.server(ThreadPoolExecutor(4), [grpc.method_handlers_generic_handler("test.Probe", methods)])
    server.add_insecure_port(plain)
    pair = (Path(key).read_bytes(), Path(certificate).read_bytes())
    server.add_secure_port(secure, grpc.ssl_server_credentials([pair]))
    server.start()
    print("ready", file=sys.stderr, flush=True)
    server.wait_for_termination()


def call(address: str, certificate: str, upstream: str, *methods: str) -> None:
    """Calls each method with one large message and as a dialogue, and prints the outcomes."""
    options = [("grpc.enable_http_proxy", 0), ("grpc.ssl_target_name_override", "localhost")]
    if certificate:
        channel = grpc.secure_channel(address, grpc.ssl_channel_credentials(Path(certificate).read_bytes()), options)
    else:
        channel = grpc.insecure_channel(address, options)
    metadata = [("upstream", upstream)] if upstream else []
    for method in methods:
        large = bytes(range(256)) * 1200
        unary = channel.unary_unary(method).future(large, TIMEOUT_SECONDS, metadata)
        assert unary.exception() or unary.result() == large
        replies, stream = dialogue(channel.stream_stream(method), metadata)
        assert unary.code() == stream.code(), (unary, stream)
        trailers = [f"{name}={value}" for name, value in stream.trailing_metadata() if name == "item"]
        print(replies, stream.code().name, *(stream.details() or "").splitlines()[:1], *trailers)


def dialogue(method: grpc.StreamStreamMultiCallable, metadata: list[tuple[str, str]]) -> tuple[list[int], grpc.Call]:
    """Sends 1, 2 and 3, each after the reply to the previous one."""
    requests: queue.Queue[bytes] = queue.Queue()
    requests.put(b"1")
    stream = method(iter(requests.get, b"4"), TIMEOUT_SECONDS, metadata)
    replies: list[int] = []
    try:
        for reply in stream:
            replies.append(int(reply))
            requests.put(b"%d" % (int(reply) + 1))
    except grpc.RpcError:
        requests.put(b"4")
    return replies, stream


def pause(address: str, upstream: str, seconds: str) -> None:
    """Sends two messages with a silence between them, and prints the replies and the status."""

    def requests() -> Iterator[bytes]:
        yield b"1"
        time.sleep(float(seconds))
        yield b"2"

    channel = grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)])
    metadata = [("upstream", upstream)] if upstream else []
    stream = channel.stream_stream("/test.Probe/Echo")(requests(), TIMEOUT_SECONDS, metadata)
    replies: list[int] = []
    with contextlib.suppress(grpc.RpcError):
        for reply in stream:
            replies.append(int(reply))
    print(replies, stream.code().name)


def hold(address: str) -> None:
    """Sends one message and then nothing. Prints the reply at once, and the status when the call ends."""
    requests: queue.Queue[bytes] = queue.Queue()
    requests.put(b"1")
    channel = grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)])
    stream = channel.stream_stream("/test.Probe/Echo")(iter(requests.get, b""))
    with contextlib.suppress(grpc.RpcError):
        for reply in stream:
            print(int(reply), flush=True)
    print(stream.code().name, flush=True)
    requests.put(b"")


def stall(address: str) -> None:
    """Sends messages until it is killed, and reads no reply but the first, whose size it prints."""
    channel = grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0), ("grpc.http2.bdp_probe", 0)])
    stream = channel.stream_stream("/test.Probe/Echo")(itertools.repeat(bytes(65536)))
    print(len(next(stream)), flush=True)
    threading.Event().wait()


if __name__ == "__main__":
    if sys.argv[1] == "serve":
        serve(*sys.argv[2:])
    elif sys.argv[1] == "pause":
        pause(*sys.argv[2:])
    elif sys.argv[1] == "hold":
        hold(*sys.argv[2:])
    elif sys.argv[1] == "stall":
        stall(*sys.argv[2:])
    else:
        call(*sys.argv[2:])
