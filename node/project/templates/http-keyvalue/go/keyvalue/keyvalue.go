//go:build wasip1

// Package keyvalue has bindings for the part of `wasi:keyvalue` that this component uses. They
// follow the component model's canonical ABI: the last argument points to the return area.
package keyvalue

import (
	"errors"
	"unsafe"

	"service/abi"
)

//go:wasmimport wasi:keyvalue/store@0.2.0-draft open
func open(name unsafe.Pointer, length uint32, result unsafe.Pointer)

//go:wasmimport wasi:keyvalue/store@0.2.0-draft [resource-drop]bucket
func dropBucket(bucket uint32)

//go:wasmimport wasi:keyvalue/atomics@0.2.0-draft increment
func increment(bucket uint32, key unsafe.Pointer, length uint32, delta uint64, result unsafe.Pointer)

// failure is the interface's `error`.
type failure struct{ kind, at, length uint32 }

// Increment increments the number at a key and returns the new value.
func Increment(store, key string) (uint64, error) {
	var opened struct {
		isError uint8
		bucket  uint32
		_       [2]uint32
	}
	open(unsafe.Pointer(unsafe.StringData(store)), uint32(len(store)), unsafe.Pointer(&opened))
	if opened.isError != 0 {
		return 0, (*failure)(unsafe.Pointer(&opened.bucket)).asError()
	}
	defer dropBucket(opened.bucket)
	var counted struct {
		isError uint8
		value   uint64
		_       uint32
	}
	increment(opened.bucket, unsafe.Pointer(unsafe.StringData(key)), uint32(len(key)), 1, unsafe.Pointer(&counted))
	if counted.isError != 0 {
		return 0, (*failure)(unsafe.Pointer(&counted.value)).asError()
	}
	return counted.value, nil
}

func (f *failure) asError() error {
	switch uint8(f.kind) {
	case 0:
		return errors.New("there is no such store")
	case 1:
		return errors.New("access to the store is denied")
	default:
		return errors.New(string(abi.Take(f.at, f.length)))
	}
}
