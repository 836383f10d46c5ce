package api

import (
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
)

// The customer's audit log shows a partner's access once per session, and each message opened. Viewing the status
// for the partner's customer list is not recorded.
func TestPartnerViewsAppearInTheCustomersAuditLog(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addUser("acme", "partner")
	noError(t, fx.admin.SetPartner(fx.ctx(), "jansen", "acme"))
	id := fx.quarantine("jansen", policy.Summary{Verdict: policy.Quarantine, Reason: "looks like an advertisement"}, "info@jansen.example")
	acme := fx.logIn("acme", longPassword).For("jansen")
	auditLog := func() (out string) {
		t.Helper()
		got, err := fx.admin.AccountAudit(fx.ctx(), "jansen", 0, 100)
		fx.must(nil, err)
		for _, r := range got.Records {
			if r.By == "person/acme" {
				out = r.Action + " " + r.Object + "; " + out
			}
		}
		return out
	}
	wantAudit := func(want string) {
		t.Helper()
		if got := auditLog(); got != want {
			t.Errorf("the customer's audit log has %q, want %q", got, want)
		}
	}
	fx.must(acme.Explain(fx.ctx(), "jansen", false, false))
	wantAudit("")
	for range 2 {
		if rows := collect(t, acme.QuarantinePreviewsNewestFirst(fx.ctx(), wire.Filter{Account: "jansen"}, client.Page{})); len(rows) != 1 || rows[0].Words == "" {
			t.Fatalf("in quarantine: %+v", rows)
		}
	}
	wantAudit("account view account/jansen; ")
	fx.must(acme.Quarantined(fx.ctx(), id))
	wantAudit("account view account/jansen; message open quarantine/jansen " + id + "; ")
}
