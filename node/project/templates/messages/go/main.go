//go:build wasip1

// Handles messages. Printed output goes to the app's log.
package main

import (
	"fmt"

	"handler/messaging"
	"handler/note"
)

func init() {
	messaging.Handle(func(subject string, body []byte) error {
		line, err := note.Of(subject, body)
		if err == nil {
			fmt.Println(line)
		}
		return err
	})
}

// Never called: the host calls the component's exported functions instead.
func main() {}
