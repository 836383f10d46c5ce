package api

import (
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
)

// A customer reads in his trail that his partner has looked, once in a log-in, and which message he has opened. That
// the partner has read the list of all his customers is no look at one.
func TestACustomerReadsThatHisPartnerHasLooked(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	w.person("acme", "partner")
	run(t, w.admin.SetPartner(w.ctx(), "jansen", "acme"))
	id := w.keep("jansen", policy.Summary{Verdict: policy.Quarantine, Reason: "looks like an advertisement"}, "info@jansen.example")
	acme := w.logIn("acme", longPassword).For("jansen")
	trail := func() (out string) {
		t.Helper()
		got, err := w.admin.Trail(w.ctx(), "jansen", 0, 100)
		w.must(nil, err)
		for _, r := range got.Records {
			if r.By == "person/acme" {
				out = r.Action + " " + r.Object + "; " + out
			}
		}
		return out
	}
	reads := func(want string) {
		t.Helper()
		if got := trail(); got != want {
			t.Errorf("his trail has %q, want %q", got, want)
		}
	}
	w.must(acme.Explain(w.ctx(), "jansen", false, false))
	reads("")
	for range 2 {
		if rows := collect(t, acme.QuarantineWords(w.ctx(), wire.Filter{Account: "jansen"}, client.Page{})); len(rows) != 1 || rows[0].Words == "" {
			t.Fatalf("in quarantine: %+v", rows)
		}
	}
	reads("account view account/jansen; ")
	w.must(acme.Quarantined(w.ctx(), id))
	reads("account view account/jansen; message open quarantine/jansen " + id + "; ")
}
