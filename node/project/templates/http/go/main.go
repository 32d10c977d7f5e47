//go:build wasip1

package main

import (
	"service/greeting"
	"service/wasihttp"
)

func init() {
	wasihttp.Handle(func(request wasihttp.Request) (status int, text string) {
		return 200, greeting.For(request.Body)
	})
}

// Never called: the host calls the component's exported functions instead.
func main() {}
