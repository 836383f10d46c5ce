package customer

import (
	"strings"
	"testing"
)

func TestPastedNamesDoNotBecomeAddresses(t *testing.T) {
	for text, want := range map[string]string{
		"anna, bob\r\ninfo@a.example sales@a.example":         "anna bob info@a.example sales@a.example",
		"Anna Smit <anna@a.example>; Bob <bob@a.example>\r\n": "anna@a.example bob@a.example",
		"Smit, Anna <anna@a.example>":                         "",
		"Anna anna@a.example":                                 "",
	} {
		if got := strings.Join(parsePastedAddresses(text), " "); got != want {
			t.Errorf("%q: %q; want %q", text, got, want)
		}
	}
}
