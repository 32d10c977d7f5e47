// Bindings for the part of `wasi:http` that this component uses. They follow the component model's
// canonical ABI: the last argument points to the return area.
import { takeText } from "./abi";

@external("wasi:http/types@0.2.12", "[method]incoming-request.path-with-query")
declare function pathWithQuery(request: u32, result: usize): void;
@external("wasi:http/types@0.2.12", "[method]incoming-request.consume")
declare function consume(request: u32, result: usize): void;
@external("wasi:http/types@0.2.12", "[resource-drop]incoming-request")
declare function dropRequest(request: u32): void;
@external("wasi:http/types@0.2.12", "[method]incoming-body.stream")
declare function bodyStream(body: u32, result: usize): void;
@external("wasi:http/types@0.2.12", "[resource-drop]incoming-body")
declare function dropIncomingBody(body: u32): void;
@external("wasi:io/streams@0.2.12", "[method]input-stream.blocking-read")
declare function blockingRead(stream: u32, length: u64, result: usize): void;
@external("wasi:io/streams@0.2.12", "[resource-drop]input-stream")
declare function dropInputStream(stream: u32): void;
@external("wasi:io/error@0.2.12", "[resource-drop]error")
declare function dropError(error: u32): void;

@external("wasi:http/types@0.2.12", "[constructor]fields")
declare function newFields(): u32;
@external("wasi:http/types@0.2.12", "[method]fields.append")
declare function appendField(
  fields: u32, name: usize, nameLength: i32, value: usize, valueLength: i32, result: usize,
): void;
@external("wasi:http/types@0.2.12", "[constructor]outgoing-response")
declare function newResponse(headers: u32): u32;
@external("wasi:http/types@0.2.12", "[method]outgoing-response.set-status-code")
declare function setStatus(response: u32, status: u32): u32;
@external("wasi:http/types@0.2.12", "[method]outgoing-response.body")
declare function responseBody(response: u32, result: usize): void;
@external("wasi:http/types@0.2.12", "[static]response-outparam.set")
declare function setResponse(
  out: u32, isError: u32, response: u32, a: u32, b: u64, c: u32, d: u32, e: u32, f: u32,
): void;
@external("wasi:http/types@0.2.12", "[method]outgoing-body.write")
declare function bodyWrite(body: u32, result: usize): void;
@external("wasi:io/streams@0.2.12", "[method]output-stream.blocking-write-and-flush")
declare function blockingWrite(stream: u32, bytes: usize, length: i32, result: usize): void;
@external("wasi:io/streams@0.2.12", "[resource-drop]output-stream")
declare function dropOutputStream(stream: u32): void;
@external("wasi:http/types@0.2.12", "[static]outgoing-body.finish")
declare function finishBody(body: u32, hasTrailers: u32, trailers: u32, result: usize): void;

/** The maximum size of one `blocking-write-and-flush`. */
const MAX_WRITE: i32 = 4096;

/** The return area, large enough for every result above. */
const result = memory.data(64, 8);

function expectOk(what: string): void {
  if (load<u8>(result)) throw new Error(what);
}

/** Returns the request's path, without the query. Consumes the request. */
export function readPath(request: u32): string {
  pathWithQuery(request, result);
  dropRequest(request);
  return load<u8>(result) ? takeText(load<usize>(result, 4), load<i32>(result, 8)).split("?")[0] : "/";
}

/** Returns the request's whole body as text. Consumes the request. */
export function readText(request: u32): string {
  consume(request, result);
  expectOk("the request body was already consumed");
  const body = load<u32>(result, 4);
  bodyStream(body, result);
  expectOk("the request body is already being read");
  const stream = load<u32>(result, 4);
  const bytes: u8[] = [];
  while (true) {
    blockingRead(stream, 65536, result);
    if (load<u8>(result)) break;
    const chunk = load<usize>(result, 4);
    const length = load<i32>(result, 8);
    for (let i = 0; i < length; i++) bytes.push(load<u8>(chunk + i));
    heap.free(chunk);
  }
  const failed = load<u8>(result, 4) == 0;
  if (failed) dropError(load<u32>(result, 8));
  dropInputStream(stream);
  dropIncomingBody(body);
  dropRequest(request);
  if (failed) throw new Error("the request's body ended early");
  return String.UTF8.decodeUnsafe(bytes.dataStart, bytes.length);
}

/** Sends a text response. */
export function respond(out: u32, status: u32, text: string): void {
  const bytes = String.UTF8.encode(text);
  const fields = newFields();
  append(fields, "content-type", "text/plain; charset=utf-8");
  append(fields, "content-length", bytes.byteLength.toString());
  const response = newResponse(fields);
  setStatus(response, status);
  responseBody(response, result);
  expectOk("the response has no body");
  const body = load<u32>(result, 4);
  setResponse(out, 0, response, 0, 0, 0, 0, 0, 0);
  bodyWrite(body, result);
  expectOk("the response is already being written");
  const stream = load<u32>(result, 4);
  for (let at = 0; at < bytes.byteLength; at += MAX_WRITE) {
    const length = min(MAX_WRITE, bytes.byteLength - at);
    blockingWrite(stream, changetype<usize>(bytes) + at, length, result);
    expectOk("the client disconnected");
  }
  dropOutputStream(stream);
  finishBody(body, 0, 0, result);
  expectOk("the response ended early");
}

function append(fields: u32, name: string, value: string): void {
  const left = String.UTF8.encode(name);
  const right = String.UTF8.encode(value);
  appendField(
    fields, changetype<usize>(left), left.byteLength, changetype<usize>(right), right.byteLength, result,
  );
  expectOk(name);
}
