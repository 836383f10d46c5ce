package bounce

import (
	"context"
	"strings"
	"testing"

	"bsmtpd/filter/policy"
)

// Who must ask his provider is not told of a command that would refuse him, and files are no spam.
func TestALetterNamesBadFilesAndWhoCanReleaseThem(t *testing.T) {
	const command, barred = "bsmtpd quarantine release", "Only your provider can let this one through."
	for _, strict := range []bool{false, true} {
		cellared(t, func(_ context.Context, c *cellar) {
			c.strict = strict
			c.comes(policy.ForFile, "bon.7z › café.exe is a Windows program [windows-programs]", invoice)
			c.comes(policy.HasVirus, "Eicar", invoice)
			c.comes(policy.PlainSpam, "", invoice)
			c.until("07:10")
			c.wantLetters(1, "in the morning")
			_, text := c.read(0)
			for word, n := range map[string]int{"FILES (1)": 1, "LOOK TWICE (1)": 1, "UNWANTED MAIL (1)": 1, "Why: bon.7z › café[.]exe is a Windows program [windows-programs]": 1,
				command: map[bool]int{true: 0, false: 1}[strict], barred: map[bool]int{true: 0, false: 1}[strict]} {
				if got := strings.Count(text, word); got != n {
					t.Errorf("strict %v: %q stands there %d times, want %d:\n%s", strict, word, got, n, text)
				}
			}
		})
	}
}

func TestALetterHasTheReasonInItsLanguage(t *testing.T) {
	const forged = "it names jansen.example as its author, and was sent by somebody else"
	for _, c := range []struct {
		why    string
		locale Locale
		want   string
	}{
		{forged, Dutch, "Het noemt uw eigen domein als afzender, maar iemand anders heeft het gestuurd."},
		{forged, English, "It names your own domain as its author, but somebody else has sent it."},
		{"bon.exe is a Windows program [windows-programs]", Dutch, "bon[.]exe is a Windows program [windows-programs]"},
		{"its words", English, "its words"},
		{"its words", Dutch, ""},
	} {
		if got := whyKept(c.why, c.locale); got != c.want {
			t.Errorf("%s, %s: %q", c.locale, c.why, got)
		}
	}
}
