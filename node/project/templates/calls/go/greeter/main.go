//go:build wasip1

// Greets callers for other components.
package main

import (
	"unsafe"

	"greeter/abi"
	"greeter/greeting"
)

// answer is the return area from which the caller reads the greeting.
var answer abi.Text

//go:wasmexport app:greeter/greeting#greet
func greet(name, length uint32) unsafe.Pointer {
	answer = abi.Return(greeting.For(string(abi.Take(name, length))))
	return unsafe.Pointer(&answer)
}

// Never called: the host calls the component's exported functions instead.
func main() {}
