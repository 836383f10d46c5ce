package machine

import (
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// retentionEnd returns when the retention of the last command ends.
func (f *domainFixture) retentionEnd() mail.Time {
	return f.at.Add(initialSettings().Spool.TrashRetention)
}

func (f *domainFixture) wantDeferral(when string, to mail.Address, want mail.Time) {
	f.t.Helper()
	d, err := directory.Reader{R: f.db, ProviderDomains: []mail.Domain{"provider.example"}}.Lookup(to)
	if err != nil || d.DeferUntil != want {
		f.t.Errorf("%s, mail for %s is deferred until %d, want %d: %v", when, to, d.DeferUntil, want, err)
	}
}

func TestDisablingAnAccountStartsItsDeferral(t *testing.T) {
	put := func(a directory.Account) directory.PutAccounts {
		return directory.PutAccounts{Items: []directory.PutAccount{{Account: a, IfVersion: directory.AnyVersion}}}
	}
	owner := func(reason string) any { return put(directory.Account{Login: "a", Inactive: reason}) }
	user := func(reason string) any {
		return put(directory.Account{Login: "user", Owner: "a", Quota: 1 << 20, MailAddresses: []mail.Address{"user@a.example"}, Inactive: reason})
	}
	f := newDomainFixture(t, directory.DeferralVersion-1)
	f.run(user(""), owner("unpaid"))
	f.protocol = directory.DeferralVersion
	f.run(owner("still unpaid"), user("has left"))
	f.wantDeferral("disabled before finalization", "info@a.example", 0)
	f.wantDeferral("disabled before finalization", "user@a.example", 0)

	f.run(user(""), owner(""), owner("unpaid"))
	end := f.retentionEnd()
	f.run(owner("another reason"), user("has left"))
	userEnd := f.retentionEnd()
	for _, to := range []mail.Address{"info@a.example", "user@a.example", "a@provider.example"} {
		f.wantDeferral("disabled", to, end)
	}

	f.run(owner(""))
	f.wantDeferral("enabled", "info@a.example", 0)
	f.wantDeferral("with only the mailbox disabled", "user@a.example", userEnd)
	if f.run(user("")); len(f.records("Ad/")) > 0 {
		t.Errorf("enabled accounts have the records %q", f.records("Ad/"))
	}
}

func TestRemovingADomainStartsItsDeferral(t *testing.T) {
	remove := directory.RemoveDomain{Name: "a.example"}
	withSubdomains := assignDomain("bb")
	withSubdomains.Items[0].Domain.Subdomains = true
	f := newDomainFixture(t, directory.DeferralVersion-1)
	f.run(remove)
	f.wantDeferral("before finalization", "info@a.example", 0)

	f.protocol = directory.DeferralVersion
	f.run(assignDomain("a"), RemoveWatchedDomain{remove})
	f.wantDeferral("removed", "info@a.example", f.retentionEnd())
	f.wantDeferral("removed", "info@sub.a.example", 0)
	firstEnd := f.retentionEnd()
	f.run(withSubdomains)
	f.wantDeferral("added again", "info@a.example", 0)

	f.run(remove)
	end := f.retentionEnd()
	f.run(directory.RemoveAccount{Login: "bb"})
	f.at = firstEnd
	f.run(directory.ExpireDomains{})
	f.wantDeferral("removed again, with its account", "info@a.example", end)
	f.wantDeferral("removed again, with its account", "info@deep.sub.a.example", end)
	f.wantDeferral("never hosted", "info@nota.example", 0)

	f.at = end
	if f.run(directory.ExpireDomains{}); len(f.retained()) > 0 {
		t.Errorf("the records %q have not expired", f.retained())
	}
}
