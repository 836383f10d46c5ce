package session

import (
	"testing"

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
