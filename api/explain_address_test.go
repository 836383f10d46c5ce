package api

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/filter/learned"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// "My colleague gets mail and I do not": his address was made after his server had said that there is no such user.
// All is well with the account, and not with him.
func TestWhoseAddressIsRefusedIsNotToldThatAllIsWell(t *testing.T) {
	w := well(t)
	filtered := true
	_, err := w.admin.SetAccount(w.ctx(), "jansen", wire.AccountPatch{Filtered: &filtered})
	run(t, err)
	whose := func(mail.Login, mail.Domain) (bool, error) { return true, nil }
	heard := func(s learned.Status) {
		t.Helper()
		run(t, w.apply(func(m *spool.Txn) error {
			return (&learned.Learn{Recipients: []learned.RecipientUpdate{{Login: "jansen", Domain: "jansen.example", Local: "kees",
				Verification: learned.Verification{Status: s, Since: m.Now, Last: m.Now.Add(time.Second), ReplyText: "550 5.1.1 User unknown"}}}}).Apply(m.Tx, m.Now, whose)
		}))
	}
	explained := func(address string) (wire.Explain, string) {
		t.Helper()
		e, err := w.admin.ExplainAddress(w.ctx(), "jansen", address, "en", true, true)
		run(t, err)
		found, err := w.admin.Find(w.ctx(), address)
		run(t, err)
		return e, found.Hits[0].Text
	}
	heard(learned.Unknown)
	e, hit := explained("Kees <Kees@jansen.example>")
	c := check(t, e, "recipient")
	if c.Verdict != wire.Bad || !strings.Contains(c.Found, "User unknown") || c.Advice != "if the address has since been created, clear the cached result: bsmtpd recipients reset Kees@jansen.example" ||
		e.Says != c.Says || !strings.HasPrefix(e.Says, "Mail for Kees@jansen.example is being rejected") || !strings.Contains(hit, "is rejected") {
		t.Errorf("%+v\n%s\n%s", c, e.Says, hit)
	}
	if e, hit := explained("info@jansen.example"); e.Verdict != wire.OK || hit != "receives mail for info@jansen.example" {
		t.Errorf("his colleague: %s, %s", e.Summary, hit)
	}
	run(t, w.admin.PutForward(w.ctx(), "kees@jansen.example", wire.PutForward{To: []mail.Address{"kees@home.example"}}))
	if e, hit := explained("kees@jansen.example"); e.Verdict != wire.OK || strings.Contains(hit, "rejected") {
		t.Errorf("his mail goes on, and his server need not know him: %s, %s", e.Summary, hit)
	}
	run(t, w.admin.RemoveForward(w.ctx(), "kees@jansen.example"))
	heard(learned.Known)
	if e, _ := explained("kees@jansen.example"); e.Verdict != wire.OK {
		t.Errorf("his server knows him by now: %s", e.Summary)
	}
}
