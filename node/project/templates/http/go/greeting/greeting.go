// Package greeting formats the service's response.
package greeting

import "strings"

// For returns a greeting for a name.
func For(name string) string {
	name = strings.TrimSpace(name)
	if name == "" {
		name = "world"
	}
	return "Hello, " + name + "!\n"
}
