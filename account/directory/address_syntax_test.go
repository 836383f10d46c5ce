package directory

import (
	"strings"
	"testing"
)

// parseMailbox must accept exactly the addresses that older builds accept, even where the MX listener is more
// lenient about senders.
func TestAccountsHoldWhatAllBuildsAgreeOn(t *testing.T) {
	long := strings.Repeat("a", 65)
	for s, ok := range map[string]bool{
		"jan@Jansen.Example": true, `"jan jansen"@x.example`: true, "josé@x.example": true, "a\u0085b@x.example": true, "j@[192.0.2.1]": true,
		"jan.@x.example": false, ".jan@x.example": false, "a..b@x.example": false, long + "@x.example": false, "jan": false, "@x": false,
		`"a"b"@x`: false, `"a\"@x`: false, "a b@x": false, "a@": false, "\x80@x": false, "a@" + strings.Repeat("b.", 126) + "x": false,
	} {
		if a, err := parseMailbox(s); (err == nil) != ok {
			t.Errorf("%q: %q, %v", s, a, err)
		}
	}
	if a, _ := parseMailbox("Jan@Jansen.EXAMPLE."); a != "Jan@jansen.example" {
		t.Error(a)
	}
}
