package api

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func TestExplainShowsWhyAnUnknownUserIsDeferredAndUntilWhen(t *testing.T) {
	fx := newHealthyFixture(t)
	enqueueAged(time.Hour)(fx)
	reply := mail.Reply{Code: 550, Status: mail.Status{5, 1, 1}, Text: "no such user (deferred until 2030-01-02 03:04 UTC: some reason)"}
	noError(t, fx.apply(func(txn *spool.Txn) (err error) {
		if _, err := (spool.Claim{Queue: "account/jansen", Node: "n1", Session: 7, TTL: time.Minute}).Apply(txn); err != nil {
			return err
		}
		done := spool.Finish{Queue: "account/jansen", Session: 7, Outcome: spool.OutcomeDone, Began: txn.Now}
		for msg := range (spool.Reader{R: txn.Tx}).Messages("account/jansen", 0, &err) {
			done.Results = append(done.Results, spool.Result{ID: msg.ID,
				To: []spool.RecipientResult{{Address: msg.To[0].Address, Status: spool.Deferred, Reply: reply, StartsGrace: true}}})
		}
		if err == nil {
			_, err = done.Apply(txn)
		}
		return err
	}))
	if c := findCheck(t, fx.explain(), "server"); c.Verdict != wire.Warn || !strings.Contains(c.Found, reply.String()) {
		t.Errorf("%+v", c)
	}
	fx.wantCustomerText("server", wire.Warn)

	rejectAllUsers(fx)
	if c := findCheck(t, fx.explain(), "server"); c.Verdict != wire.Bad || !strings.Contains(c.Found, reply.String()) {
		t.Errorf("with a server that has no users: %+v", c)
	}
}
