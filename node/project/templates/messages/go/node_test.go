package main

import (
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

// `wattle test` runs the built component on a node, and leads `wattle` commands there.
func TestLogsAMessageOnANode(t *testing.T) {
	if os.Getenv("WATTLE_TEST_URL") == "" {
		t.Skip("run `wattle test`")
	}
	wattle(t, "message", "publish", "notes.tea", "is ready", "--durable")
	for range 100 {
		if strings.Contains(wattle(t, "logs", "{{name}}/handler"), "tea: is ready") {
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
	t.Error("the message was not logged")
}

func wattle(t *testing.T, args ...string) string {
	output, err := exec.Command("wattle", args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	return string(output)
}
