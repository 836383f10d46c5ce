package mail

import "testing"

func TestHideContent(t *testing.T) {
	for _, c := range []struct{ text, hidden string }{
		{"content: " + MarkContent("words: 'a|>b'") + ", HTML only (7.5)", "content: <hidden>, HTML only (7.5)"},
		{MarkContent("a.exe") + " [dos-programs]; " + MarkContent("b.doc")[:4], "<hidden> [dos-programs]; <hidden>"},
		{CloseContent(MarkContent("a.example")[:4]) + " (1.0)", "<hidden> (1.0)"},
		{"SPF fail: a.example (1.5)" + MarkContent(""), "SPF fail: a.example (1.5)"},

		// Stored by release 1.2.
		{`content: words: 'a', 'it's "b' (7.5), SPF pass (-0.2)`, "content: <hidden> (7.5), SPF pass (-0.2)"},
		{"words: 'a (b', 'c'", "<hidden>"},
		{"listed domain: a.example in a link is on b [3.0], known correspondent: c@d.example [-20.0]", "listed domain: <hidden> [3.0], known correspondent: <hidden> [-20.0]"},
		{"a.bat is a batch file [dos-programs]; b; c.doc has macros in M [old-macros]; and 2 more", "<hidden> [old-macros]; and 2 more"},
		{"550 5.7.1 the recipient does not accept this file type: a.bat is a", "550 5.7.1 the recipient does not accept this file type: <hidden>"},
		{"550 5.7.1 <a@b.example>: not allowed as your From or Sender address", "550 5.7.1 <hidden>: not allowed as your From or Sender address"},
		{"550 5.1.2 unknown domain: a.example", "550 5.1.2 unknown domain: a.example"},
	} {
		if got := HideContent(c.text); got != c.hidden {
			t.Errorf("HideContent(%q) = %q, want %q", c.text, got, c.hidden)
		}
	}
}

func FuzzHideContent(f *testing.F) {
	f.Add("a|>b<|c|")
	f.Fuzz(func(t *testing.T, content string) {
		if got := HideContent("(" + MarkContent("x"+content) + ")"); got != "("+HiddenContent+")" {
			t.Errorf("%q is hidden as %q", content, got)
		}
	})
}
