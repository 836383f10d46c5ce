package portal_test

import (
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/tier"
)

func TestCustomersPartnersAndOperatorsManageMailboxes(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	fx := startNode(t, nil)
	const list, anna = "/my/mailboxes", "/my/mailboxes/anna_jansen.example"
	owner := fx.newBrowser().logIn("jansen", fx.addCustomer("jansen"))
	owner.get(list).wantPage(list, "no mailboxes yet", "0 of 5")
	owner.post(list, "name", "anna", "domain", "jansen.example", "quota", "1GiB").wantPage(list, "ask your provider for more")
	owner.post(list, "name", "anna", "domain", "jansen.example", "aliases", "head").wantPage(list, "anna@jansen.example added", "will not be shown again")
	owner.post(anna, "aliases", "head, office", "quota", "30 MiB", "locale", "en", "disabled", "away").wantPage(list, "office@jansen.example", "30 MiB", "disabled away")
	owner.post(anna+"/password", "secret", "short").wantPage(anna+"/password", "shorter than")
	own := wire.PutForward{To: []mail.Address{"desk@jansen.example"}, Kind: wire.ForwardUser}
	fx.must(nil, fx.admin.PutForward(t.Context(), "anna@jansen.example", own))
	owner.get(anna).wantPage(anna, "desk@jansen.example", "stopped", "Remove forward")
	owner.get(anna+"/remove").wantPage(anna+"/remove", "Remove anna@jansen.example?", "desk@jansen.example")
	owner.post(anna+"/forward/remove").wantPage(list, "forward of anna@jansen.example is removed")
	owner.post(anna+"/remove").wantPage(list, "Recoverable until")
	owner.post(list, "name", "anna", "domain", "jansen.example", "quota", "").wantPage(list, "Recover it for the same user", "Start an empty mailbox")
	owner.post(anna+"/recover").wantPage(list, "recovered")
	owner.get("/my/trail").wantPage("/my/trail", "Mailbox added", "Mailbox removed", "Mailbox recovered")

	partner := fx.newBrowser().logIn("acme", fx.addUser("acme", "partner"))
	fx.must(nil, fx.admin.SetPartner(t.Context(), "jansen", "acme"))
	partner.post("/as/jansen/mailboxes", "name", "bob", "domain", "jansen.example").wantPage("/as/jansen/mailboxes", "no password")

	const groups, all = "/my/groups", "all@jansen.example"
	owner.post(groups, "name", "head", "domain", "jansen.example", "members", "bob").wantPage(groups, "already in use")
	owner.post(groups, "name", "all", "domain", "jansen.example", "members", "bob").wantPage(groups, "saved", "set by the account’s owner")
	owner.post(groups, "name", "All", "domain", "jansen.example", "members", "anna").wantPage(groups, "already in use")
	owner.post(groups, "group", all, "members", "me@else.example").wantPage(groups, "cannot be a member", "Remove group")
	owner.post(groups, "group", all, "members", "all").wantPage(groups, "back to this group")
	owner.post(groups, "group", all, "members", "anna\r\nbob").wantPage(groups, "anna@jansen.example, bob@jansen.example")
	for _, line := range []string{"Anna\tSmit\tbob@jansen.example", "Anna,Smit,bob@jansen.example", "Anna Smit"} {
		owner.post(groups, "group", all, "members", line).wantPage(groups, "one address per line")
	}
	owner.post(groups, "group", all, "members", `"Smit, Bob" <bob@jansen.example>; Anna <anna@jansen.example>;`).
		wantPage(groups, "bob@jansen.example, anna@jansen.example")
	owner.post(groups, "group", all, "members", "anna, office")
	owner.post(anna, "aliases", "head", "quota", "30 MiB", "locale", "en").wantPage(list, "now skips office@")
	const bob = list + "/bob_jansen.example"
	owner.post(bob, "aliases", "office", "locale", "en").wantPage(list, "resume it on the Groups page")
	owner.get(bob).wantPage(bob, all, "added for an earlier mailbox")
	owner.post(groups, "group", all, "members", "office, anna").wantPage(groups, "get no mail: office@", "Resume office@")
	owner.post(groups+"/resume", "from", all, "kind", "group", "to", "office@jansen.example").wantPage(groups, "is included again")
	partner.get("/as/jansen/groups").wantPage("/as/jansen/groups", all, "Only the customer")
	owner.post(groups+"/remove", "group", all).wantPage(groups, "no groups yet")

	const staffList = "/customers/jansen/mailboxes"
	operator := fx.newBrowser().logIn("olga", fx.addUser("olga", "operator"))
	operator.post(staffList, "name", "cas@jansen.example", "quota", "1GiB", "secret", "a long password").wantPage(staffList, "cas@jansen.example added")
	operator.get("/customers/cas_jansen.example").wantPage(staffList+"/cas_jansen.example", "Set password")
	operator.post("/customers/jansen/change", "mailboxes", "40", "space", "8GiB")
	owner.get(list).wantPage(list, "3 of 40", "of 8 GiB")
	confirmLowerQuotas(fx, owner, operator)
}

// confirmLowerQuotas checks that a quota below the usage of jansen or their mailbox for bob is saved only after confirmation.
func confirmLowerQuotas(fx *nodeFixture, owner, operator *browser) {
	const bob, change = "/my/mailboxes/bob_jansen.example", "/customers/jansen/change"
	for _, to := range []string{"bob@jansen.example", "info@jansen.example"} {
		fx.sendMail(to, "Subject: hello\r\n\r\nhello")
	}
	owner.post(bob, "quota", "50B", "locale", "en").wantPage(bob, "Nothing was changed yet", "returned to the sender", "Save anyway")
	operator.post(change, "quota", "50B", "when-full", "defer").wantPage(change, "Nothing was changed yet", "will be deferred", "Save anyway")
	operator.get("/customers/jansen").wantPage("/customers/jansen", "of 1 GiB", "new mail is rejected")
	operator.post(change, "quota", "50B", "when-full", "defer", "do", "anyway").wantPage("/customers/jansen", "of 50 B", "over its new quota")
	owner.post(bob, "quota", "50B", "locale", "en").wantPage(bob, "would be delayed")
	owner.post(bob, "quota", "50B", "locale", "en", "do", "anyway").wantPage("/my/mailboxes", "is over its new quota")
}
