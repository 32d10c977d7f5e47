"""Helpers that read whole requests and write whole responses over the streams of `wasi:http`."""

from componentize_py_types import Err, Ok
from wit_world.imports.streams import StreamError_Closed
from wit_world.imports.types import (
    Fields,
    IncomingRequest,
    OutgoingBody,
    OutgoingResponse,
    ResponseOutparam,
)

MAX_WRITE = 4096  # bytes, of one `blocking_write_and_flush`


def read(request: IncomingRequest) -> str:
    """The whole body of a request."""
    content = bytearray()
    with request.consume() as body, body.stream() as stream:
        while True:
            try:
                content += stream.blocking_read(64 * 1024)
            except Err as error:
                if isinstance(error.value, StreamError_Closed):
                    return content.decode()
                raise


def respond(response_out: ResponseOutparam, text: str) -> None:
    """Sends a text response."""
    content = text.encode()
    headers = Fields.from_list([
        ("content-type", b"text/plain; charset=utf-8"),
        ("content-length", str(len(content)).encode()),
    ])
    response = OutgoingResponse(headers)
    body = response.body()
    ResponseOutparam.set(response_out, Ok(response))
    with body.write() as stream:
        for start in range(0, len(content), MAX_WRITE):
            stream.blocking_write_and_flush(content[start : start + MAX_WRITE])
    OutgoingBody.finish(body, None)
