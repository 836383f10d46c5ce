package machine

import (
	"slices"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

func forwardOfA(from mail.Address, keep bool, to ...mail.Address) Command {
	return cmd(relay.PutForward{Login: "a", From: from, To: to, KeepCopy: keep, MaxForwards: 10, By: "operator"})
}

func groupOfA(from mail.Address, to ...mail.Address) Command {
	return cmd(relay.PutForward{Login: "a", From: from, To: to, MaxForwards: 10, By: "owner", Group: &relay.GroupOptions{}})
}

// wantForwarded checks the other addresses that get the mail for an address.
func (f *moveFixture) wantForwarded(from mail.Address, want ...mail.Address) {
	f.t.Helper()
	d, err := f.dir().Lookup(from)
	if err != nil {
		f.t.Fatal(err)
	}
	x, err := relay.Reader{R: f.db}.Expand(f.dir(), from, d)
	var got []mail.Address
	if x != nil {
		for _, target := range x.Targets {
			if target.To != from {
				got = append(got, target.To)
			}
		}
	}
	if err != nil || !slices.Equal(got, want) {
		f.t.Errorf("%s is forwarded to %v (%v), want %v", from, got, err, want)
	}
}

func TestOutsideCopiesEndWithTheirMailbox(t *testing.T) {
	f := newMailboxFixture(t)
	anna := *f.record("anna")
	f.do(forwardOfA("anna@a.example", true, "anna@home.example"))
	f.do(forwardOfA("head@b.example", true, "office@a.example", "anna@home.example"))
	f.do(forwardOfA("anna+club@a.example", false, "club@else.example"))
	wantCopies := func(outside ...mail.Address) {
		t.Helper()
		f.wantForwarded("anna@a.example", outside...)
		f.wantForwarded("head@b.example", append([]mail.Address{"office@a.example"}, outside...)...)
		f.wantForwarded("anna+club@a.example", "club@else.example")
	}
	disabled := anna
	disabled.Inactive = "has left"
	f.put(disabled)
	wantCopies()
	f.put(anna)
	wantCopies("anna@home.example")
	f.removeMailbox("anna")
	wantCopies()
	f.put(mailboxOfA("successor", anna.MailAddresses...))
	wantCopies()
	f.removeMailbox("successor")
	f.put(anna)
	wantCopies("anna@home.example")

	f.do(cmd(directory.RemoveDomain{Name: "a.example"}))
	f.wantForwarded("head@b.example")
	f.do(assignDomainCmd("a.example", "a"))
	wantCopies("anna@home.example")

	// A recovery does not change a forward that has been set since the removal.
	f.removeMailbox("anna")
	f.at = f.at.Add(time.Minute)
	f.do(forwardOfA("head@b.example", true, "deputy@a.example"))
	f.put(anna)
	f.wantForwarded("head@b.example", "deputy@a.example")

	// Copies stop when a mailbox in use gives up the address, until the forward is removed and added again.
	anna.MailAddresses = []mail.Address{"former@a.example"}
	f.put(anna)
	f.wantForwarded("anna@a.example")
	f.at = f.at.Add(time.Minute)
	f.do(forwardOfA("anna@a.example", true, "anna@home.example"))
	f.wantForwarded("anna@a.example")
	f.do(cmd(relay.RemoveForward{Login: "a", From: "anna@a.example"}))
	f.do(forwardOfA("anna@a.example", true, "anna@home.example"))
	f.wantForwarded("anna@a.example", "anna@home.example")
}

func TestAnUpgradeKeepsTheCopiesOfASuccessor(t *testing.T) {
	f := &moveFixture{fixture: newFixture(t)}
	activate := func(protocol int) {
		domain := assignDomainCmd("a.example", "a")
		f.apply(f.next, domain.appendTo(Header{At: f.at, Protocol: protocol}.AppendTo(nil)))
		f.next++
	}
	activate(23)
	f.put(mailboxOfA("eva", "head@a.example"))
	f.do(forwardOfA("head@a.example", true, "eva@home.example"))
	f.removeMailbox("eva")
	f.put(mailboxOfA("tom", "head@a.example"))
	f.do(forwardOfA("head@a.example", true, "tom@home.example"))
	activate(24)
	f.wantForwarded("head@a.example", "tom@home.example")
	f.removeMailbox("tom")
	f.wantForwarded("head@a.example")
}

func TestANewMailboxWithTheSameLoginInheritsOnlyInsideCopies(t *testing.T) {
	f := newMailboxFixture(t)
	f.do(forwardOfA("anna-work@a.example", true, "a@isp.example", "anna@home.example"))
	f.removeMailbox("anna")
	f.do(cmd(directory.RemoveAccount{Login: "anna", Purge: true}))
	f.at = f.at.Add(time.Minute)
	f.put(mailboxOfA("anna", "anna@a.example"))
	dir := directory.Reader{R: f.db, Delimiters: "-", ProviderDomains: []mail.Domain{"isp.example"}}
	got, err := relay.AddressForwards(dir, f.record("anna"))
	if err != nil || len(got) != 1 || !slices.Equal(got[0].To, []mail.Address{"a@isp.example"}) {
		t.Errorf("the mailbox has the forwards %+v (%v)", got, err)
	}
}

func TestAnOwnersGroupTakesNobodysMail(t *testing.T) {
	f := newMailboxFixture(t)
	f.do(forwardOfA("info@a.example", false, "desk@else.example"))
	f.do(forwardOfA("@b.example", false, "@a.example"))
	for from, kind := range map[mail.Address]mail.Kind{
		"Anna@a.example": mail.Exists, "anna+x@a.example": mail.Exists, "head@b.example": mail.Exists,
		"info@a.example": mail.Denied, "info+x@a.example": mail.Denied, "@b.example": mail.Invalid, "anna@b.example": mail.Denied,
	} {
		f.wantError(groupOfA(from, "office@a.example"), kind, "")
	}
	f.wantError(cmd(relay.RemoveForward{Login: "a", From: "info@a.example", Group: true}), mail.Denied, "only the provider")
	f.wantError(groupOfA("all@a.example", "me@else.example"), mail.Invalid, "not an address of account a")

	f.do(groupOfA("bob@a.example", "anna@a.example"))
	f.do(groupOfA("bob+x@a.example", "anna@a.example"))
	bob := mailboxOfA("bob", "bob@a.example")
	if err := f.do(putCmd(bob)).([]directory.PutResult)[0].Err(); mail.KindOf(err) != mail.Exists {
		t.Errorf("adding a mailbox with the address of a group returned %v", err)
	}
	f.do(cmd(relay.RemoveForward{Login: "a", From: "bob@a.example", Group: true}))
	f.put(bob)
	f.wantForwarded("bob+x@a.example")
}
