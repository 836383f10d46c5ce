package bounce

import (
	"strings"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

func TestDSNIncludesProviderAdvice(t *testing.T) {
	dsn := spool.PendingDSN{From: "anna@jansen.example", To: []spool.DSNRecipient{{Address: "info@world.example", Action: spool.NotifyFailed, Cause: spool.FailRemote,
		Reply: mail.Reply{Code: 550, Status: mail.Status{5, 7, 26}, Text: "unauthenticated"}, Remote: "mx.google.com"}}}
	n, err := Compose(dsn, nil, Options{Hostname: "mx.provider.example", Boundary: "x", Advice: func(host string, reply mail.Reply) string {
		if host != "mx.google.com" || reply.Code != 550 {
			t.Errorf("asked about %s, %s", host, reply)
		}
		return "The domain needs an SPF record."
	}})
	if err != nil || !strings.Contains(string(n.Body), "unauthenticated") || !strings.Contains(string(n.Body), "The domain needs an SPF record.") {
		t.Fatalf("%v\n%s", err, n.Body)
	}
}
