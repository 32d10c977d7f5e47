//go:build wasip1

// Responds to HTTP requests with the other component's greeting.
package main

import (
	"web/greeter"
	"web/wasihttp"
)

func init() {
	wasihttp.Handle(func(request wasihttp.Request) (status int, text string) {
		return 200, greeter.Greet(request.Body) + "\n"
	})
}

// Never called: the host calls the component's exported functions instead.
func main() {}
