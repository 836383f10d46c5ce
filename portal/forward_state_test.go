package portal_test

import (
	"fmt"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
)

// smallQuota has room for one message of sendLarge, but not for two.
const smallQuota int64 = 100_000

// sendLarge sends two messages from an unverified sender, which together exceed smallQuota.
func (fx *forwardingFirm) sendLarge(to string) {
	text := strings.Repeat("Ten bytes\n", 6000)
	for range 2 {
		fx.send(fx.node.ListenAddrs()["smtpd.listen"][0], "lawyer@world.example", text, to)
	}
}

func (fx *forwardingFirm) setUserQuota(address string, size int64) {
	fx.must(fx.admin.SetUserMailbox(fx.t.Context(), "firm", address, wire.UserMailboxPatch{Quota: &size}))
}

// wantExplanation waits until the explanation of an address, which may be empty, has all the texts, and returns it.
func (fx *forwardingFirm) wantExplanation(c *client.Client, login mail.Login, address string, texts ...string) (got string) {
	fx.t.Helper()
	harness.Retry(fx.t, "the explanation is complete", func() error {
		e, err := c.ExplainAddress(fx.t.Context(), login, address, "en", false, false)
		fx.must(nil, err)
		got = fmt.Sprintf("%+v", e)
		for _, text := range texts {
			if !strings.Contains(got, text) {
				return fmt.Errorf("no %q in %s", text, got)
			}
		}
		return nil
	})
	return got
}

func TestUsersPausedForwardIsShown(t *testing.T) {
	const address, login = "rejects@firm.example", "rejects_firm.example"
	fx := startForwardingFirm(t)
	fx.setUserQuota(address, smallQuota)
	fx.sendLarge(address)
	details := []string{"is paused: new mail is deferred", "is delayed because forwarding is paused", "never heard of", "--kind user"}
	fx.wantExplanation(fx.admin, "firm", address, details...)
	fx.wantExplanation(fx.admin, login, "", details...)
	fx.wantExplanation(fx.admin, login, "", "mail for paused forwards is deferred", "Mail for paused forwards is delayed")
	partners := fx.wantExplanation(fx.session("acme").For("firm"), "firm", address, "cannot see, is paused", "of "+address+" has bounced")
	for _, private := range []string{"private.example", "never heard", "lawyer@"} {
		if strings.Contains(partners, private) {
			t.Errorf("the partner sees %q: %s", private, partners)
		}
	}
	if got := fx.wantExplanation(fx.session("other"), "other", address); strings.Contains(got, "paused") {
		t.Errorf("another customer sees the pause: %s", got)
	}

	const hint = "returned to the mailbox of " + address
	fx.newBrowser().logIn("firm", fx.passwords["firm"]).get("/my/mailboxes/"+login).wantPage("/my/mailboxes/"+login, hint)
	user := fx.newBrowser().logIn(address, fx.passwords[address])
	user.post("/my/forward", "to", "anna@firm.example").wantPage("/my/forward", "saved, but it is paused", hint)
	fx.setUserQuota(address, 10*smallQuota)
	user.post("/my/forward", "to", "anna@firm.example").wantPage("/my/forward", "now forwarded")
}

func TestProvidersPausedForwardIsShown(t *testing.T) {
	const address = "sales@other.example"
	fx := startForwardingFirm(t)
	fx.must(fx.admin.SetAccount(t.Context(), "other", wire.AccountPatch{Quota: new(smallQuota)}))
	fx.must(nil, fx.admin.PutForward(t.Context(), address, wire.PutForward{To: []mail.Address{"rejects@public.example"}}))
	fx.sendLarge(address)
	for _, asked := range []string{address, ""} {
		fx.wantExplanation(fx.admin, "other", asked, "Summary:mail for "+address+" is deferred", "is delayed because forwarding is paused",
			"the customer's server is still accepted", "Mail for your server is still accepted")
	}
	fx.newBrowser().logIn("other", fx.passwords["other"]).get("/my/groups").wantPage("/my/groups", "returned to the mailbox of other")
}

func TestExplanationReportsOmittedCopiesBelowTheQuota(t *testing.T) {
	const address = "accepts@firm.example"
	fx := startForwardingFirm(t)
	fx.setUserQuota(address, smallQuota)
	fx.sendLarge(address)
	fx.wantExplanation(fx.admin, "firm", address, "is forwarded without a copy", "copies that do not fit")
	fx.setUserQuota(address, 10*smallQuota)
	fx.wantExplanation(fx.admin, "firm", address, "has its own mailbox, which accepts mail")
}

func TestExplanationReportsAGroupWithoutMembers(t *testing.T) {
	fx := startForwardingFirm(t)
	group := wire.PutForward{To: []mail.Address{"anna@firm.example"}, Kind: wire.ForwardGroup}
	fx.must(nil, fx.admin.PutForward(t.Context(), "board@firm.example", group))
	fx.must(fx.admin.RemoveUserMailbox(t.Context(), "firm", "anna@firm.example", false))
	fx.wantExplanation(fx.admin, "firm", "board@firm.example", "no member of this group")
}
