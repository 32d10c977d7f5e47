//go:build wasip1

// Package wasihttp has bindings for the part of `wasi:http` that this component uses. They follow
// the component model's canonical ABI: the last argument points to the return area.
package wasihttp

import (
	"errors"
	"strconv"
	"strings"
	"unsafe"

	"service/abi"
)

//go:wasmimport wasi:http/types@0.2.12 [method]incoming-request.path-with-query
func pathWithQuery(request uint32, result unsafe.Pointer)

//go:wasmimport wasi:http/types@0.2.12 [method]incoming-request.consume
func consume(request uint32, result unsafe.Pointer)

//go:wasmimport wasi:http/types@0.2.12 [resource-drop]incoming-request
func dropRequest(request uint32)

//go:wasmimport wasi:http/types@0.2.12 [method]incoming-body.stream
func bodyStream(body uint32, result unsafe.Pointer)

//go:wasmimport wasi:http/types@0.2.12 [resource-drop]incoming-body
func dropIncomingBody(body uint32)

//go:wasmimport wasi:io/streams@0.2.12 [method]input-stream.blocking-read
func blockingRead(stream uint32, length uint64, result unsafe.Pointer)

//go:wasmimport wasi:io/streams@0.2.12 [resource-drop]input-stream
func dropInputStream(stream uint32)

//go:wasmimport wasi:io/error@0.2.12 [resource-drop]error
func dropError(err uint32)

//go:wasmimport wasi:http/types@0.2.12 [constructor]fields
func newFields() uint32

//go:wasmimport wasi:http/types@0.2.12 [method]fields.append
func appendField(fields uint32, name unsafe.Pointer, nameLength uint32, value unsafe.Pointer, valueLength uint32, result unsafe.Pointer)

//go:wasmimport wasi:http/types@0.2.12 [constructor]outgoing-response
func newResponse(headers uint32) uint32

//go:wasmimport wasi:http/types@0.2.12 [method]outgoing-response.set-status-code
func setStatus(response uint32, status uint32) uint32

//go:wasmimport wasi:http/types@0.2.12 [method]outgoing-response.body
func responseBody(response uint32, result unsafe.Pointer)

//go:wasmimport wasi:http/types@0.2.12 [static]response-outparam.set
func setResponse(out, isError, response, a uint32, b uint64, c, d, e, f uint32)

//go:wasmimport wasi:http/types@0.2.12 [method]outgoing-body.write
func bodyWrite(body uint32, result unsafe.Pointer)

//go:wasmimport wasi:io/streams@0.2.12 [method]output-stream.blocking-write-and-flush
func blockingWrite(stream uint32, bytes unsafe.Pointer, length uint32, result unsafe.Pointer)

//go:wasmimport wasi:io/streams@0.2.12 [resource-drop]output-stream
func dropOutputStream(stream uint32)

//go:wasmimport wasi:http/types@0.2.12 [static]outgoing-body.finish
func finishBody(body, hasTrailers, trailers uint32, result unsafe.Pointer)

const (
	// maxRead is the maximum size of one read.
	maxRead = 64 * 1024
	// maxWrite is the maximum size of one blocking write.
	maxWrite = 4096
)

// result is a return area large enough for every imported function.
type result struct {
	tag    uint8
	value  uint32
	length uint32
	_      [28]byte
}

// call calls an imported function that returns a result, and reports whether it succeeded.
func call(f func(unsafe.Pointer)) (result, bool) {
	var r result
	f(unsafe.Pointer(&r))
	return r, r.tag == 0
}

// Request is an HTTP request.
type Request struct {
	// Path is the request's path, without the query.
	Path string
	Body string
}

var handler func(Request) (status int, text string)

// Handle registers the request handler.
func Handle(answer func(Request) (status int, text string)) {
	handler = answer
}

//go:wasmexport wasi:http/incoming-handler@0.2.12#handle
func handle(request, out uint32) {
	defer dropRequest(request)
	body, err := read(request)
	if err != nil {
		panic(err)
	}
	status, answer := handler(Request{path(request), string(body)})
	if err := respond(out, status, answer); err != nil {
		panic(err)
	}
}

func path(request uint32) string {
	target, isNone := call(func(r unsafe.Pointer) { pathWithQuery(request, r) })
	if isNone {
		return "/"
	}
	asked, _, _ := strings.Cut(string(abi.Take(target.value, target.length)), "?")
	return asked
}

func read(request uint32) ([]byte, error) {
	body, ok := call(func(r unsafe.Pointer) { consume(request, r) })
	if !ok {
		return nil, errors.New("the request body was already consumed")
	}
	defer dropIncomingBody(body.value)
	stream, ok := call(func(r unsafe.Pointer) { bodyStream(body.value, r) })
	if !ok {
		return nil, errors.New("the request body is already being read")
	}
	defer dropInputStream(stream.value)
	var all []byte
	for {
		chunk, ok := call(func(r unsafe.Pointer) { blockingRead(stream.value, maxRead, r) })
		if !ok {
			// Either the stream has ended, or there is an error to drop.
			if chunk.value&0xff == 0 {
				dropError(chunk.length)
				return nil, errors.New("the request's body ended early")
			}
			return all, nil
		}
		all = append(all, abi.Take(chunk.value, chunk.length)...)
	}
}

func respond(out uint32, status int, answer string) error {
	fields := newFields()
	add(fields, "content-type", "text/plain; charset=utf-8")
	add(fields, "content-length", strconv.Itoa(len(answer)))
	response := newResponse(fields)
	setStatus(response, uint32(status))
	body, _ := call(func(r unsafe.Pointer) { responseBody(response, r) })
	setResponse(out, 0, response, 0, 0, 0, 0, 0, 0)
	stream, _ := call(func(r unsafe.Pointer) { bodyWrite(body.value, r) })
	for len(answer) > 0 {
		part := answer[:min(len(answer), maxWrite)]
		answer = answer[len(part):]
		_, ok := call(func(r unsafe.Pointer) {
			blockingWrite(stream.value, unsafe.Pointer(unsafe.StringData(part)), uint32(len(part)), r)
		})
		if !ok {
			return errors.New("the client disconnected")
		}
	}
	dropOutputStream(stream.value)
	if _, ok := call(func(r unsafe.Pointer) { finishBody(body.value, 0, 0, r) }); !ok {
		return errors.New("the response ended early")
	}
	return nil
}

func add(fields uint32, name, value string) {
	call(func(r unsafe.Pointer) {
		appendField(fields, unsafe.Pointer(unsafe.StringData(name)), uint32(len(name)), unsafe.Pointer(unsafe.StringData(value)), uint32(len(value)), r)
	})
}
