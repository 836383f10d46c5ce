package diagnose

import (
	"testing"

	"bsmtpd/mail/fault"
	"bsmtpd/mail/nexthop"
)

func TestCorrectedRoutesAreValidAndKeepTheirProtection(t *testing.T) {
	for _, c := range []struct {
		route string
		cause fault.Cause
		want  string
	}{
		{"smtps://a.example:25", fault.PlainPort, "a.example:25/require"},
		{"smtps://u@a.example:25", fault.PlainPort, "u@a.example:25"},
		{"a.example:465/none", fault.TLSPort, "smtps://a.example:465/require"},
		{"u@a.example/session", fault.NoAuth, "a.example/session/verify"},
		{"lmtps://a.example:465", fault.NotLMTP, "smtps://a.example:465"},
		{"a.example/verify", fault.Unverified, "a.example/verify"}, // a reply imitated the error
	} {
		r, _ := nexthop.Parse(c.route)
		got := correctRoute(r, c.cause, nil).String()
		if _, err := nexthop.Parse(got); err != nil || got != c.want {
			t.Errorf("%+v: got %s, %v", c, got, err)
		}
	}
}
