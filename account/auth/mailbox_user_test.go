package auth

import (
	"testing"
	"time"

	"layeh.com/radius"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// putMailbox stores jansen's user mailbox for anna@jansen.example.
func (f *fixture) putMailbox(removed mail.Time) {
	a := directory.Account{Login: "anna_jansen.example", Owner: "jansen", Quota: 1 << 20, Removed: removed, MailAddresses: []mail.Address{"anna@jansen.example", "head@jansen.example"}}
	f.apply(func(tx kv.Tx) error {
		results, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: a, IfVersion: directory.AnyVersion}}}.Apply(tx, mail.At(time.Now()))
		if err == nil {
			err = results[0].Err()
		}
		return err
	})
}

func TestMailboxUserNames(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.putMailbox(0)
		f.setPassword("jansen", "of the owner")
		f.setPassword("anna_jansen.example", "of the user")
		for _, name := range []string{"anna@jansen.example", " Head@JANSEN.example", "anna_jansen.example", "anna_jansen.example@provider.example", "anna_jansen.example@adsl.elsewhere.example"} {
			f.wantLogin(name, "of the user", customerAddr, "anna_jansen.example")
			f.wantLogin(name, "of the owner", customerAddr, "denied")
		}
		f.wantLogin("piet@jansen.example", "of the owner", customerAddr, "jansen")
		f.wantLogin("piet@jansen.example", "of the user", customerAddr, "denied")
	})
}

func TestMailboxSessionEndsWithTheMailboxOrItsOwner(t *testing.T) {
	for name, end := range map[string]func(*fixture){
		"removed":        func(f *fixture) { f.putMailbox(1) },
		"owner disabled": func(f *fixture) { f.putAccount("jansen", func(a *directory.Account) { a.Inactive = "unpaid" }) },
	} {
		withFixture(t, func(f *fixture) {
			f.putMailbox(0)
			f.setPassword("anna_jansen.example", "of the user")
			grant, err := f.auth.Authenticate(f.t.Context(), "anna@jansen.example", "of the user", customerAddr)
			if err != nil {
				f.t.Fatal(err)
			}
			end(f)
			if err := f.auth.Validate(f.t.Context(), grant); mail.KindOf(err) != mail.Denied {
				f.t.Errorf("%s: the session goes on: %v", name, err)
			}
			f.wantLogin("anna_jansen.example", "of the user", customerAddr, "denied") // although the password is cached
		})
	}
}

func TestMailboxPasswordIsNeverSentToRadius(t *testing.T) {
	f := newFixture(t)
	f.putMailbox(0)
	acceptAll := func(p *radius.Packet) (*radius.Packet, bool) { return p.Response(radius.CodeAccessAccept), true }
	f.useRadius(RadiusServer{Address: f.startRadiusServer(acceptAll), Secret: "s3cret"})
	if _, err := f.auth.checkLogin(f.t.Context(), "anna@jansen.example", "anything", customerAddr); mail.KindOf(err) != mail.Denied {
		t.Errorf("got %v, want a denial", err)
	}
}
