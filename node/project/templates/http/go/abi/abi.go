//go:build wasip1

// Package abi passes strings to and from the host, following the component model's canonical ABI.
package abi

import "unsafe"

// maxPassed is the most that the host passes in at once, in bytes: the arguments of a call, or its
// result. Calls between nodes can't be larger anyway.
const maxPassed = 1 << 20

// memory is the buffer into which the host writes its values. Nothing may be allocated meanwhile: the garbage
// collector reads the clock, and a component can't call the host while it receives values.
var memory = make([]byte, maxPassed)

// used is the number of bytes in memory that have not been taken yet.
var used uint32

//go:wasmexport cabi_realloc
func realloc(old, oldSize, align, size uint32) uint32 {
	start := (used + align - 1) &^ (align - 1)
	if size > maxPassed-start {
		// Return the end of the address space, so that the host reports that memory is exhausted.
		return -align
	}
	used = start + size
	return address(unsafe.SliceData(memory)) + start
}

// Take copies bytes that the host has passed in. Other values of the same call stay valid until the
// host passes in new ones.
func Take(at, length uint32) []byte {
	used = 0
	if length == 0 {
		return nil
	}
	start := at - address(unsafe.SliceData(memory))
	return append([]byte(nil), memory[start:start+length]...)
}

// Text is the address and length of a returned string.
type Text struct{ at, length uint32 }

// returned keeps the last returned string from the garbage collector until the host has read it.
var returned string

// Return passes a string to the host, as a result or part of one.
func Return(text string) Text {
	returned = text
	return Text{address(unsafe.StringData(text)), uint32(len(text))}
}

func address(at *byte) uint32 {
	return uint32(uintptr(unsafe.Pointer(at)))
}
