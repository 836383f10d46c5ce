package api

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// newMailboxFixture returns a fixture in which jansen has a mailbox domain, and no IP address or route.
func newMailboxFixture(t *testing.T) *fixture {
	fx := newHealthyFixture(t)
	if _, err := fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{RemoveAddresses: []string{"192.0.2.10"}}); err != nil {
		t.Fatal(err)
	}
	if _, err := fx.admin.PutDomain(fx.ctx(), wire.Domain{Name: "jansen.example", Login: "jansen", Kind: "box", Addresses: []string{"info"}}); err != nil {
		t.Fatal(err)
	}
	return fx
}

func TestADomainKeepsItsKindUnlessARequestSetsIt(t *testing.T) {
	fx := newMailboxFixture(t)
	for _, step := range []struct {
		method, body string
		status       int
		want         string
	}{
		{"PUT", `{"domain":"jansen.example","account":"jansen","route":"mail.example"}`, 200, "box [info]"},
		{"PATCH", `{"route":""}`, 200, "box [info]"},
		{"PATCH", `{"add_addresses":["Shop@jansen.example","desk"],"remove_addresses":["INFO"]}`, 200, "box [desk shop]"},
		{"PATCH", `{"remove_addresses":["info"]}`, 422, "box [desk shop]"},
		{"PATCH", `{"kind":"pop"}`, 422, "box [desk shop]"},
		{"PUT", `{"domain":"jansen.example","account":"jansen","version":1}`, 409, "box [desk shop]"},
		{"PATCH", `{"kind":"catch-all"}`, 200, "catch-all []"},
		{"PATCH", `{"add_addresses":["info"]}`, 422, "catch-all []"},
		{"PUT", `{"domain":"jansen.example","account":"jansen","kind":"push"}`, 200, " []"},
	} {
		status, body := fx.rawAdmin(step.method, "/api/v1/domains/jansen.example", step.body)
		d, err := fx.admin.Domain(fx.ctx(), "jansen.example")
		if got := fmt.Sprint(d.Kind, " ", d.Addresses); err != nil || status != step.status || got != step.want {
			t.Fatalf("%s: %d %s, and then it is %q, %v", step.body, status, body, got, err)
		}
	}
}

func TestAnAccountWithMailboxDomainsNeedsNoServer(t *testing.T) {
	fx := newMailboxFixture(t)
	e, err := fx.admin.ExplainTo(fx.ctx(), "jansen", "nl", true, true)
	if err != nil || e.Verdict != wire.OK || !strings.Contains(findCheck(t, e, "mailbox").Says, "mailbox") || e.Domains[0].Kind != "box" {
		t.Fatalf("%+v, %v", e, err)
	}
	e, err = fx.admin.ExplainAddress(fx.ctx(), "jansen", "shop@jansen.example", "", false, false)
	if err != nil || !strings.Contains(e.Summary, "--add-address shop") {
		t.Errorf("%s, %v", e.Summary, err)
	}
	_, err = fx.admin.ChangeRecipients(fx.ctx(), "jansen.example", wire.RecipientsPatch{Add: []string{"shop"}})
	wantKind(t, err, mail.Invalid, "--add-address")
	advice, err := fx.admin.SetupGuide(fx.ctx(), "jansen", "en", false)
	if text := fmt.Sprint(advice); err != nil || !strings.Contains(text, "do not need your own mail server") || strings.Contains(text, "port 25") {
		t.Errorf("%s, %v", text, err)
	}
	fx.enqueue("account/jansen", "anna@example.net", "early@jansen.example", 100, time.Minute) // queued before it became a mailbox domain
	if c := findCheck(t, fx.explain(), "route"); c.Verdict != wire.Bad {
		t.Errorf("%+v", c)
	}
}
