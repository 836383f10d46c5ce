package mail

import "testing"

// State packages store these results, so nodes of different versions must agree on every byte.
func TestTextHelpersKeepTheirOutput(t *testing.T) {
	const hostile = "a\r\n\t\x1b\u009b\u202e\u00a0\xffé"
	for name, c := range map[string]struct{ got, want string }{
		"Truncate drops invalid bytes":    {Truncate("a\xffb", 9), "ab"},
		"Shorten keeps text at the limit": {Shorten("a\xffb", 3, "…"), "a\xffb"},
		"Shorten drops a partial rune":    {Shorten("a\xffbé", 4, "…"), "ab…"},
		"ShortenMiddle at the limit":      {ShortenMiddle("abcdefghi", 9, 3), "abcdefghi"},
		"ShortenMiddle splits no rune":    {ShortenMiddle("éééééé", 9, 3), "é…é"},
		"ShortenMiddle of invalid text":   {ShortenMiddle("\x80\x80\x80\x80\x80\x80", 5, 1), "…"},
		"ReplaceUnprintable":              {ReplaceUnprintable(hostile, '?'), "a???????\ufffdé"},
		"ReplaceUnprintable removes":      {ReplaceUnprintable(hostile, -1), "a\ufffdé"},
		"PrintableLine":                   {PrintableLine(hostile), "a   ?????é"},
		"PrintableASCII":                  {PrintableASCII(hostile + "\x7f~"), "a??????????~"},
	} {
		if c.got != c.want {
			t.Errorf("%s: got %q, want %q", name, c.got, c.want)
		}
	}
}
