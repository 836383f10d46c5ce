package bounce

import (
	"testing"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/spool"
)

func TestOperatorReasonIsRedactedByItsCause(t *testing.T) {
	for _, c := range []struct {
		text       string
		cause      fault.Cause
		isRedacted bool
	}{
		{"reworded: private", fault.Canceled, true},
		{"returned by the operator: private", fault.None, true},
		{"returned by the operator: a server's reply", fault.Other, false},
	} {
		to := redactOperatorReason([]spool.DSNRecipient{{Cause: spool.FailOperator, Reply: mail.Reply{Text: c.text}, Fault: c.cause}})
		if got := to[0].Reply.Text; (got != c.text) != c.isRedacted {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
