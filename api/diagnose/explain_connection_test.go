package diagnose

import (
	"testing"

	"bsmtpd/internal/i18n"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/smtpclient"
)

func TestEveryCauseHasItsTexts(t *testing.T) {
	for cause := range causeRemedies {
		for text, prefix := range map[string]string{routeEN: "", routeNL: "", explainEN: "port25-", explainNL: "port25-"} {
			if c, key := i18n.Parse(text), prefix+string(cause); c[key] == "" || c[key+"-do"] == "" {
				t.Errorf("%s has no finding or no advice", key)
			}
		}
	}
}

func TestCorrectedRoutesAreValidAndKeepTheirProtection(t *testing.T) {
	for _, c := range []struct {
		route string
		cause smtpclient.Cause
		want  string
	}{
		{"smtps://a.example:25", smtpclient.CausePlainPort, "a.example:25/require"},
		{"smtps://u@a.example:25", smtpclient.CausePlainPort, "u@a.example:25"},
		{"a.example:465/none", smtpclient.CauseTLSPort, "smtps://a.example:465/require"},
		{"u@a.example/session", smtpclient.CauseNoAuth, "a.example/session/verify"},
		{"lmtps://a.example:465", smtpclient.CauseNotLMTP, "smtps://a.example:465"},
		{"a.example/verify", smtpclient.CauseUnverified, "a.example/verify"}, // a reply imitated the error
	} {
		r, _ := nexthop.Parse(c.route)
		got := correctRoute(r, c.cause, nil).String()
		if _, err := nexthop.Parse(got); err != nil || got != c.want {
			t.Errorf("%+v: got %s, %v", c, got, err)
		}
	}
}
