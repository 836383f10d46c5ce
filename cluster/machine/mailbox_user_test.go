package machine

import (
	"testing"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/events"
	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

// newMailboxUserReplica has the account anna with the user mailbox pupil. run applies commands that must succeed.
func newMailboxUserReplica(t *testing.T) (r *partnerReplica, run func(...any)) {
	r = newPartnerReplica(t)
	run = func(commands ...any) {
		t.Helper()
		for _, c := range commands {
			if err := r.do(ProtocolVersion, c); err != nil {
				t.Fatal(err)
			}
		}
	}
	run(directory.PutDomains{Items: []directory.PutDomain{{IfVersion: directory.AnyVersion, Domain: directory.Domain{Name: "school.example", Login: "anna"}}}}, putPupil(func(*directory.Account) {}))
	return r, run
}

func putPupil(change func(*directory.Account)) directory.PutAccounts {
	a := directory.Account{Login: "pupil", Owner: "anna", Quota: 1 << 20, MailAddresses: []mail.Address{"pupil@school.example"}}
	change(&a)
	return directory.PutAccounts{Items: []directory.PutAccount{{Account: a, IfVersion: directory.AnyVersion}}}
}

func TestClosingAMailboxOrItsOwnerDeletesItsSessions(t *testing.T) {
	for name, change := range map[string]directory.PutAccounts{
		"owner disabled": {Items: []directory.PutAccount{{IfVersion: directory.AnyVersion, Account: directory.Account{Login: "anna", Inactive: "unpaid"}}}},
		"disabled":       putPupil(func(a *directory.Account) { a.Inactive = "left" }),
		"removed":        putPupil(func(a *directory.Account) { a.Removed = 1 }),
		"changed":        putPupil(func(a *directory.Account) { a.Quota++ }),
	} {
		r, run := newMailboxUserReplica(t)
		pupil, err := directory.Reader{R: r.db}.Account("pupil")
		if err != nil {
			t.Fatal(err)
		}
		start := users.StartSession{Digest: users.Digest{1}, Lifetime: users.MaxSessionLifetime, Session: users.Session{Principal: users.AccountPrincipal("pupil"), OwnerCreated: pupil.Created}}
		run(start, change)
		if s, err := (users.Reader{R: r.db}).Session(start.Digest); err != nil || (s != nil) != (name == "changed") {
			t.Errorf("%s: the session is %+v, %v", name, s, err)
		}
	}
}

func TestOwnersFeedHasOnlyTheMessageEventsOfAMailbox(t *testing.T) {
	r, run := newMailboxUserReplica(t)
	run(events.SetEnabled{Login: "anna", Enabled: true}, history.RecordRefusals{Attempts: []history.Attempt{{Login: "pupil", Verdict: history.Reject}}},
		directory.Event{Kind: directory.EventStart, Login: "pupil", Session: "1", Source: "radius"}, putPupil(func(a *directory.Account) { a.Inactive = "left" }))
	if got := r.feedSummary(t, "anna"); got != "refused" {
		t.Errorf("the owner's feed has %q", got)
	}
}
