package api

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail/fault"
	"bsmtpd/spool"
)

func TestExplainDoesNotBlameTheCustomerForTheObjectStore(t *testing.T) {
	const reason = "connection refused" // the cause decides, not the text
	for cause, advice := range map[fault.Cause]string{fault.ObjectStore: "bsmtpd status", fault.ObjectDamaged: "bsmtpd objects repair"} {
		fx := newFixture(t)
		fx.addAccount("jansen")
		fx.enqueue("account/jansen", "anna@example.net", "info@jansen.example", 100, time.Minute)
		noError(t, fx.apply(func(txn *spool.Txn) error {
			claim, err := spool.Claim{Queue: "account/jansen", Node: "n1", TTL: time.Minute}.Apply(txn)
			if err == nil {
				_, err = spool.Finish{Queue: "account/jansen", Session: claim.Session, Began: txn.Now, Outcome: spool.OutcomeDone,
					Reason: reason, Fault: fault.Info{Cause: cause}}.Apply(txn)
			}
			return err
		}))
		e, err := fx.admin.ExplainTo(fx.ctx(), "jansen", "en", false, false)
		noError(t, err)
		var c wire.Check
		for _, check := range e.Checks {
			if check.Name == "last-attempt" {
				c = check
			}
		}
		if c.Verdict != wire.Bad || !strings.Contains(c.Found, reason) || !strings.Contains(c.Advice, advice) || !strings.Contains(c.Says, "our storage") {
			t.Errorf("%+v", c)
		}
	}
}
