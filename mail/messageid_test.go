package mail

import (
	"strings"
	"testing"
)

func TestNormalizeMessageID(t *testing.T) {
	for in, want := range map[string]string{
		"<A1@x.example>":               "<A1@x.example>",
		"A1@x.example":                 "<A1@x.example>",
		"message-id: A1@x.example\r\n": "<A1@x.example>",
		"Message-ID:\t<A1@\r\n x.example> (added by postmaster)": "<A1@x.example>",
		"\ufeff<A1\u200b@x.\x1bexample\xff":                      "<A1@x.example>",
		"<no-domain>":                                            "<no-domain>",
		"<>":                                                     "",
		" ":                                                      "",
		strings.Repeat("é", 500):                                 "<" + strings.Repeat("é", 149) + ">",
	} {
		if got := NormalizeMessageID(in); got != want {
			t.Errorf("%q gives %q, want %q", in, got, want)
		}
	}
}
