package outbound_test

import (
	"errors"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func TestOnlyAnImportsSuspensionDefersSubmissions(t *testing.T) {
	fx := newFixture(t)
	fx.apply(func(tx kv.Tx) error {
		_, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: "jansen"}}}}.Apply(tx, fx.now())
		return err
	})
	const reason = spool.ImportSuspensionReason
	for _, step := range []struct {
		cmd        spool.Suspend
		isDeferred bool
	}{
		{spool.Suspend{Scope: "account/jansen", Reason: "maintenance"}, false},
		{spool.Suspend{Scope: "account/devries", Reason: reason}, false},
		{spool.Suspend{Scope: "account/jansen", Reason: reason}, true},
		{spool.Suspend{Scope: spool.ScopeAll, Reason: "maintenance"}, true},
		{spool.Suspend{Scope: "account/jansen", Reason: reason, Until: 1}, false},
	} {
		fx.apply(func(tx kv.Tx) error { return step.cmd.Apply(&spool.Txn{Tx: tx, Now: fx.now()}) })
		for _, server := range []string{"", "printer", "192.0.2.10"} {
			err := fx.checker.CheckSender(t.Context(), relay.Envelope{Client: relay.Client{Login: "jansen", Server: server}}, 0)
			rejection, _ := errors.AsType[*policy.Rejection](err)
			isDeferred := rejection != nil && rejection.Status == mail.Status{4, 7, 13}
			if isDeferred != step.isDeferred || isDeferred != (err != nil) {
				t.Errorf("after %+v, server %q: %v", step.cmd, server, err)
			}
		}
	}
}
