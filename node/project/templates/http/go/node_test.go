package main

import (
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
)

const route = "/"

func TestGreetsOnANode(t *testing.T) {
	if text := send(t, route, "Ada"); text != "Hello, Ada!\n" {
		t.Errorf("got %q", text)
	}
}

// send posts a body to the built component. `wattle test` runs that on a node, and sets the variable.
func send(t *testing.T, path, body string) string {
	gateway := os.Getenv("WATTLE_TEST_URL")
	if gateway == "" {
		t.Skip("run `wattle test`")
	}
	response, err := http.Post(gateway+path, "text/plain", strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
