package report

import "testing"

func TestReportsFirstAndLaterVisits(t *testing.T) {
	if said := Of("/", 1); said != "This is the first visit to /.\n" {
		t.Errorf("first visit: got %q", said)
	}
	if said := Of("/tea", 2); said != "/tea was visited 2 times.\n" {
		t.Errorf("second visit: got %q", said)
	}
}
