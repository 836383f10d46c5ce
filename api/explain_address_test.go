package api

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// An address was created after the customer's server had reported it unknown. The account is healthy, but mail for
// that one recipient is still rejected.
func TestExplainReportsARejectedRecipient(t *testing.T) {
	fx := newHealthyFixture(t)
	filtered := true
	_, err := fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{Filtered: &filtered})
	noError(t, err)
	ownsDomain := func(mail.Login, mail.Domain) (bool, error) { return true, nil }
	cacheRecipient := func(s learned.Status) {
		t.Helper()
		noError(t, fx.apply(func(txn *spool.Txn) error {
			return (&learned.Learn{Recipients: []learned.RecipientUpdate{{Login: "jansen", Domain: "jansen.example", Local: "kees",
				Verification: learned.Verification{Status: s, Since: txn.Now, Last: txn.Now.Add(time.Second), ReplyText: "550 5.1.1 User unknown"}}}}).Apply(txn.Tx, txn.Now, ownsDomain)
		}))
	}
	explain := func(address string) (wire.Explain, string) {
		t.Helper()
		e, err := fx.admin.ExplainAddress(fx.ctx(), "jansen", address, "en", true, true)
		noError(t, err)
		found, err := fx.admin.Find(fx.ctx(), address)
		noError(t, err)
		return e, found.Hits[0].Text
	}
	cacheRecipient(learned.Unknown)
	e, hit := explain("Kees <Kees@jansen.example>")
	c := findCheck(t, e, "recipient")
	if c.Verdict != wire.Bad || !strings.Contains(c.Found, "User unknown") || c.Advice != "if the address has since been created, clear the cached result: bsmtpd recipients reset Kees@jansen.example" ||
		e.Says != c.Says || !strings.HasPrefix(e.Says, "Mail for Kees@jansen.example is being rejected") || !strings.Contains(hit, "is rejected") {
		t.Errorf("%+v\n%s\n%s", c, e.Says, hit)
	}
	if e.Refusal != "unknown-user" || !strings.Contains(c.Found, "(unknown-user)") {
		t.Errorf("code %q in the finding %q", e.Refusal, c.Found)
	}
	if e, hit := explain("info@jansen.example"); e.Verdict != wire.OK || hit != "receives mail for info@jansen.example" {
		t.Errorf("another recipient in the domain: %s, %s", e.Summary, hit)
	}
	noError(t, fx.admin.PutForward(fx.ctx(), "kees@jansen.example", wire.PutForward{To: []mail.Address{"kees@home.example"}}))
	if e, hit := explain("kees@jansen.example"); e.Verdict != wire.OK || strings.Contains(hit, "rejected") {
		t.Errorf("forwarded address that the server does not know: %s, %s", e.Summary, hit)
	}
	noError(t, fx.admin.RemoveForward(fx.ctx(), "kees@jansen.example"))
	cacheRecipient(learned.Known)
	if e, _ := explain("kees@jansen.example"); e.Verdict != wire.OK {
		t.Errorf("after the recipient became known: %s", e.Summary)
	}
	fx.must(fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{Inactive: new("ended")}))
	if e, hit := explain("kees@jansen.example"); e.Refusal != "disabled" || !strings.Contains(hit, "is refused (disabled)") {
		t.Errorf("disabled account: %q, %s", e.Refusal, hit)
	}
}

func TestExplainReportsARuleAgainstAUserMailbox(t *testing.T) {
	fx := newSchoolFixture(t, "")
	fx.setDeps(func(d *Deps) {
		d.RuleAgainst = func(mail.Address, spool.QueueName) (*rulebook.Rule, error) { return &rulebook.Rule{ID: 7}, nil }
	})
	for c, advice := range map[*client.Client]string{
		fx.admin:                       "see: bsmtpd rule show 7",
		fx.sessionOf("account/jansen"): "contact your provider",
	} {
		e, err := c.ExplainAddress(fx.ctx(), "jansen", "ursula@jansen.example", "en", false, false)
		noError(t, err)
		check := findCheck(t, e, "recipient")
		if e.Refusal != "rule" || check.Advice != advice || !strings.Contains(check.Says, "one of our rules") {
			t.Errorf("refusal %q, %+v", e.Refusal, check)
		}
	}
}
