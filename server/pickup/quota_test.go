package pickup

import (
	"errors"
	"slices"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// deferAll returns the result of a message that is deferred because of f.deferring, and whether it is.
func (f *fixture) deferAll(targets []spool.Target) (out spool.EnqueueResult, isDeferred bool) {
	for _, t := range targets {
		r := spool.TargetResult{Refusal: spool.OtherTargetRefused, Defers: true}
		if t.Queue == f.deferring {
			r.Refusal = spool.OverQuota
			isDeferred = true
		}
		out.Targets = append(out.Targets, r)
	}
	return out, isDeferred
}

func TestOtherRecipientsDoNotWaitForAFullAccount(t *testing.T) {
	c := Config{OutboundUsers: []string{"root"}}
	f := newFixture(t, c)
	tx := f.db.Begin()
	_, accountErr := directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: "office"}}}}.Apply(tx, 1)
	_, domainErr := directory.PutDomains{Items: []directory.PutDomain{{Domain: directory.Domain{Name: "office.example", Login: "office"}}}}.Apply(tx, 1)
	if err := errors.Join(accountErr, domainErr, tx.Commit()); err != nil {
		t.Fatal(err)
	}
	f.deferring = spool.AccountQueue("office")
	f.drop("a", "hi", "info@office.example", "info@else.example")
	f.scan(t.Context())
	if got := f.recipients(); !slices.Equal(got, []mail.Address{"info@else.example"}) {
		t.Fatalf("stored for %v, and %q are left", got, f.remainingFiles())
	}

	f.deferring = ""
	f.start(c)
	f.scan(t.Context())
	if got := f.recipients(); !slices.Equal(got, []mail.Address{"info@else.example", "info@office.example"}) || f.remainingFiles() != "" {
		t.Errorf("stored for %v, and %q are left", got, f.remainingFiles())
	}
}
