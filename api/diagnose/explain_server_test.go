package diagnose

import (
	"testing"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

func TestOnlyAPermanentReplyMakesABounceTheServers(t *testing.T) {
	for _, c := range []struct {
		by   string
		code int
		want string
	}{
		{"mail.jansen.example", 550, bouncedByServer},
		{"queue expiry", 550, bouncedByServer},
		{"queue expiry", 451, "expired"},
		{spool.ByOperator, 554, "operator"},
	} {
		entry := spool.TrashEntry{By: c.by, Message: spool.Message{To: []spool.Recipient{{LastReply: mail.Reply{Code: c.code}}}}}
		if got := bounceCause(&entry); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
