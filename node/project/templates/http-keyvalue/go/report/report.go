// Package report formats the response for visitors.
package report

import "fmt"

// Of formats the visit count of a path.
func Of(path string, visits uint64) string {
	if visits == 1 {
		return fmt.Sprintf("This is the first visit to %s.\n", path)
	}
	return fmt.Sprintf("%s was visited %d times.\n", path, visits)
}
