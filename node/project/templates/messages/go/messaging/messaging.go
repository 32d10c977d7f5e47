//go:build wasip1

// Package messaging exports the handler of `wattle:messaging`, following the component model's canonical ABI.
package messaging

import (
	"unsafe"

	"handler/abi"
)

var handler func(subject string, body []byte) error

// Handle registers the message handler. After an error, a durable message is redelivered.
func Handle(handle func(subject string, body []byte) error) {
	handler = handle
}

// result is the return area from which the host reads the outcome.
var result struct {
	isError uint8
	why     abi.Text
}

// The last arguments are the id of a durable message.
//
//go:wasmexport wattle:messaging/incoming-handler@0.1.0#handle
func handle(subject, subjectLength, body, bodyLength, hasID, publisher, publisherLength uint32, sequence uint64) unsafe.Pointer {
	result.isError = 0
	if err := handler(string(abi.Take(subject, subjectLength)), abi.Take(body, bodyLength)); err != nil {
		result.isError = 1
		result.why = abi.Return(err.Error())
	}
	return unsafe.Pointer(&result)
}
