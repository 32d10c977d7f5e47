//go:build wasip1

// Package greeter calls the other component.
package greeter

import (
	"unsafe"

	"web/abi"
)

// The last argument points to the return area for the greeting.
//
//go:wasmimport app:greeter/greeting greet
func greet(name unsafe.Pointer, length uint32, greeting unsafe.Pointer)

// Greet returns the other component's greeting for a name.
func Greet(name string) string {
	var greeting struct{ at, length uint32 }
	greet(unsafe.Pointer(unsafe.StringData(name)), uint32(len(name)), unsafe.Pointer(&greeting))
	return string(abi.Take(greeting.at, greeting.length))
}
