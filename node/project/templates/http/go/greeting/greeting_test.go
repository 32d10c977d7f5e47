package greeting

import "testing"

func TestGreetsByName(t *testing.T) {
	for name, expected := range map[string]string{
		" Ada \n": "Hello, Ada!\n",
		"":        "Hello, world!\n",
	} {
		if said := For(name); said != expected {
			t.Errorf("input %q: got %q", name, said)
		}
	}
}
