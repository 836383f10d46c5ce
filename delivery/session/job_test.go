package session

import (
	"slices"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

func TestOriginalRecipientIsEncoded(t *testing.T) {
	for _, tc := range []struct {
		original, want string
		utf8           bool
	}{
		{"rfc822;a+b=c@example.net", " ORCPT=rfc822;a+2Bb+3Dc@example.net", false},
		{"utf-8;jos\u00e9@example.net", ` ORCPT=utf-8;jos\x{E9}@example.net`, false},
		{"utf-8;jos\u00e9@example.net", " ORCPT=utf-8;jos\u00e9@example.net", true},
		{"rfc822;jos\u00e9+x@example.net", ` ORCPT=utf-8;jos\x{E9}\x{2B}x@example.net`, false}, // as release 1.2.0 stored it
		{"rfc822;jos\u00e9@example.net", " ORCPT=utf-8;jos\u00e9@example.net", true},
		{"", "", false},
	} {
		if got := dsnParameters(&spool.Recipient{Original: tc.original}, tc.utf8); got != tc.want {
			t.Errorf("%s: %s", tc.original, got)
		}
	}
}

func TestUnconfirmedRecipients(t *testing.T) {
	var none mail.Reply
	ok, refused := mail.Reply{Code: 250}, mail.Reply{Code: 550}
	for name, c := range map[string]struct {
		job  *job
		want []mail.Address
	}{
		"no replies yet":    {&job{sent: true, rcpt: []mail.Reply{none, none}}, []mail.Address{"a", "b"}},
		"partly sent":       {&job{mail: ok, rcpt: []mail.Reply{ok, ok}}, nil},
		"sender refused":    {&job{sent: true, mail: refused, rcpt: []mail.Reply{none, none}}, nil},
		"recipient refused": {&job{sent: true, mail: ok, rcpt: []mail.Reply{ok, refused}}, []mail.Address{"a"}},
		"one LMTP reply":    {&job{sent: true, mail: ok, rcpt: []mail.Reply{ok, ok}, finals: []mail.Reply{ok, none}}, []mail.Address{"b"}},
	} {
		c.job.to = []spool.Recipient{{Address: "a"}, {Address: "b"}}
		if got := c.job.unconfirmedRecipients(); !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
