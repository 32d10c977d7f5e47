//go:build wasip1

package main

import (
	"service/keyvalue"
	"service/report"
	"service/wasihttp"
)

func init() {
	wasihttp.Handle(func(request wasihttp.Request) (status int, text string) {
		visits, err := keyvalue.Increment("visits", request.Path)
		if err != nil {
			println(err.Error())
			return 500, "Something went wrong.\n"
		}
		return 200, report.Of(request.Path, visits)
	})
}

// Never called: the host calls the component's exported functions instead.
func main() {}
