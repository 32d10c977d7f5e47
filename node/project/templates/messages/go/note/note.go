// Package note formats a message for the log.
package note

import (
	"errors"
	"strings"
	"unicode/utf8"
)

// Of formats the log line for a message.
func Of(subject string, body []byte) (string, error) {
	if !utf8.Valid(body) {
		return "", errors.New(subject + ": expected text")
	}
	return strings.TrimPrefix(subject, "notes.") + ": " + strings.TrimSpace(string(body)), nil
}
