package plan

import (
	"testing"

	"bsmtpd/mail"
)

// Records from before spool.FaultVersion have the count of rejections after DATA as a prefix of the reply text.
func TestStoredRejectionPrefixIsRead(t *testing.T) {
	for _, c := range []struct {
		code int
		text string
		want int
	}{
		{550, "after the text: user unknown", 1},
		{550, "after the text, 7 times: user unknown", 7},
		{550, "after the text, 99999 times: user unknown", MaxSplitTransmissions},
		{550, "after the text, -1 times: user unknown", 0},
		{550, "after the text was scanned: rejected", 0},
		{550, "rejected after the text: user unknown", 0},
		{450, "after the text: try again later", 0},
	} {
		if got := parseLatePrefix(mail.Reply{Code: c.code, Text: c.text}); got != c.want {
			t.Errorf("parseLatePrefix(%d %q) = %d, want %d", c.code, c.text, got, c.want)
		}
	}
}
