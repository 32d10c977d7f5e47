package note

import "testing"

func TestFormatsSubjectAndBody(t *testing.T) {
	if line, err := Of("notes.tea", []byte(" is ready\n")); line != "tea: is ready" || err != nil {
		t.Errorf("got %q, %v", line, err)
	}
	if _, err := Of("notes.tea", []byte("\xff")); err == nil {
		t.Error("expected an error for invalid UTF-8")
	}
}
