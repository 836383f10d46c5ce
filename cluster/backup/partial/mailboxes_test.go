package partial

import (
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/cluster/backup/repository"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
)

// newSchool returns an account with the mailboxes anna and bob and the removed mailbox zeno, each with one message, and
// its backup.
func newSchool(t *testing.T) (*fixture, *repository.Reader) {
	f := newFixture(t)
	route := nexthop.Route{Host: "anna.example"} // her login in the domain's record makes her restore read it
	f.putDomain(directory.Domain{Name: "school.example", Login: login, Route: route})
	for _, m := range []mail.Login{"anna", "bob", "zeno"} {
		address := mail.Address(m) + "@school.example"
		f.putAccount(directory.Account{Login: m, Owner: login, MailAddresses: []mail.Address{address, "alias-" + address}, Quota: 1 << 20})
		propose(f, credentials.Put{By: "test", Items: []credentials.Item{{Login: m, Hash: "$6$hash"}}})
		for _, holder := range []mail.Login{login, m} {
			f.do(relay.PutForward{Login: holder, From: address, To: []mail.Address{"me@home.example"}, KeepCopy: true, MaxForwards: 10})
		}
		f.receive(text(string(m), 300), target(spool.MailboxQueue(m), address))
	}
	f.removeMailbox("zeno")
	return f, f.backup()
}

func (f *fixture) removeMailbox(m mail.Login) {
	a, err := f.node.Directory().StoredAccount(m)
	f.must(err)
	a.Removed = 1
	f.putAccount(*a)
}

func (f *fixture) purgeRemovedMailboxes() { f.must(f.node.ExpireMailboxes(f.Context(), -time.Hour)) }

func (f *fixture) restoreMailbox(b *repository.Reader, name mail.Login) (Result, error) {
	return New(f.node).Restore(f.Context(), b, Request{Login: name, By: "operator"})
}

// wantMailbox checks that a mailbox is in use, with its message and password.
func (f *fixture) wantMailbox(m mail.Login) {
	f.Helper()
	d, err := f.node.Directory().Lookup(mail.Address(m) + "@school.example")
	if err != nil || d.User == nil || d.User.Login != m || d.User.Inactive != "" {
		f.Fatalf("the address of %s leads to %+v (%v)", m, d.User, err)
	}
	secrets := slices.Collect(credentials.Reader{R: f.node.Spool().R}.List(m, &err))
	if all := f.messages(spool.MailboxQueue(m)); len(all) != 1 || !strings.HasSuffix(f.read(all[0]), text(string(m), 300)) || len(secrets) != 1 || secrets[0].AccountCreated != d.User.Created {
		f.Errorf("%s has the messages %+v and the secrets %+v", m, all, secrets)
	}
}

func TestAccountIsRestoredWithItsMailboxes(t *testing.T) {
	f, b := newSchool(t)
	f.do(directory.RemoveDomain{Name: "school.example", By: "test"})
	f.purgeRemovedMailboxes()
	f.removeAccount()
	_, err := f.restoreMailbox(b, "anna@school.example")
	f.wantError(err, mail.NotFound, "restore the whole account")
	if r := f.restore(b, Request{DryRun: true}, 2, 0); r.Mailboxes != 2 {
		t.Errorf("the dry run returned %+v", r)
	}
	f.putAccount(directory.Account{Login: "bob"})
	r := f.restore(b, Request{}, 1, 0)
	f.wantNotes(r, "Mailbox bob@school.example: Not restored: login bob now belongs to another customer", "Mailbox zeno@school.example: Not restored: it had been removed")
	if r.Complete() || len(f.messages(spool.MailboxQueue("bob"))) > 0 {
		t.Errorf("the result is %+v", r)
	}
	f.must(f.node.RemoveAccount(f.Context(), directory.RemoveAccount{Login: "bob", By: "test"}))
	f.restore(b, Request{}, 1, 1)
	f.wantMailbox("anna")
	f.wantMailbox("bob")
	f.wantCopies(login, "anna@school.example", "bob@school.example")

	other := &fixture{T: t, host: newHost()} // it has no record of zeno's removal
	other.open()
	other.restore(b, Request{}, 2, 0)
	other.wantCopies(login, "anna@school.example", "bob@school.example")
}

func TestAnotherClusterWithholdsOnlyStoppedCopies(t *testing.T) {
	f, _ := newSchool(t)
	const zeno = "zeno@school.example"
	for m, inactive := range map[mail.Login]string{"anna": "", "bob": "has left", "zeno": ""} {
		a, err := f.node.Directory().StoredAccount(m)
		f.must(err)
		f.removeMailbox(m)
		a.Removed = 0
		a.Inactive = inactive
		f.putAccount(*a)
	}
	to := []mail.Address{"anna@school.example", "me@home.example"}
	f.do(relay.PutForward{Login: login, From: zeno, To: to, KeepCopy: true, MaxForwards: 10})
	f.removeMailbox("zeno")
	other := &fixture{T: t, host: newHost()}
	other.open()
	r := other.restore(f.backup(), Request{}, 2, 0)
	other.wantNotes(r, "bob@school.example to me@home.example", zeno+" to me@home.example", "it had been removed")
	other.wantCopies(login, "anna@school.example", zeno)
}

// wantCopies checks the sources of a login's forwards that are not orphaned.
func (f *fixture) wantCopies(holder mail.Login, want ...mail.Address) {
	f.Helper()
	var got []mail.Address
	for forward := range f.node.Relay().Forwards(holder, new(error)) {
		if rest, _ := forward.WithoutOrphans(f.node.Directory()); rest != nil {
			got = append(got, rest.From)
		}
	}
	if !slices.Equal(got, want) {
		f.Errorf("%s forwards %q, want %q", holder, got, want)
	}
}

func TestOneMailboxIsRestoredAlone(t *testing.T) {
	f, b := newSchool(t)
	f.do(relay.RemoveForward{Login: "anna", From: "anna@school.example", By: "owner"})
	f.removeMailbox("anna")
	f.purgeRemovedMailboxes()
	f.removeMailbox("bob")
	f.putAccount(directory.Account{Login: "carl", Owner: login, MailAddresses: []mail.Address{"alias-anna@school.example"}, Quota: 1})
	for _, c := range []struct {
		name, login         mail.Login
		mailboxes, restored int
	}{{"anna@school.example", "anna", 1, 1}, {"anna", "anna", 0, 0}, {"alias-bob@school.example", "bob", 1, 0}, {"zeno", "zeno", 1, 1}} {
		r, err := f.restoreMailbox(b, c.name)
		if err != nil || r.Mailboxes != c.mailboxes || r.Mailbox.Messages != c.restored || r.AccountCreated {
			t.Errorf("%s: %+v, %v", c.name, r, err)
		}
		f.wantMailbox(c.login)
		if c.mailboxes > 0 {
			f.wantNotes(r, "forwards new mail to me@home.example")
		}
	}
	f.wantCopies("anna")
	_, err := f.restoreMailbox(b, "nobody@school.example")
	f.wantError(err, mail.NotFound, "has no mailbox nobody@school.example")
}

func TestMailboxIsNotRestoredToAnotherCustomer(t *testing.T) {
	f, b := newSchool(t)
	f.do(directory.RemoveDomain{Name: "school.example", By: "test"})
	_, err := f.restoreMailbox(b, "anna")
	f.wantError(err, mail.NotFound, "has no domain school.example")
	f.purgeRemovedMailboxes()
	f.removeAccount()
	f.putAccount(directory.Account{Login: login})
	f.putDomain(directory.Domain{Name: "school.example", Login: login})
	_, err = f.restoreMailbox(b, "anna")
	f.wantError(err, mail.Conflict, "another customer")
}
