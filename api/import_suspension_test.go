package api

import (
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

func (fx *fixture) suspendScope(scope spool.SuspensionScope, reason string) {
	fx.t.Helper()
	fx.must(nil, fx.Suspend(fx.ctx(), spool.Suspend{Scope: scope, By: "token:billing", Reason: reason}))
}

func TestExplainNamesAnImportsSuspension(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen", "192.0.2.10")
	fx.suspendScope("account/jansen", spool.ImportSuspensionReason)
	fx.suspendScope(spool.ScopeAll, "maintenance")
	fx.wantExplained(t, "suspension", wire.Bad, "an import suspended account jansen", "Your account has been suspended")
}

// No delivery attempt can clear the problem of a suspended account, so its warning would never end.
func TestAccountThatAnImportSuspendedCausesNoWarningAboutItsServer(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("visser")
	fx.enqueue("account/visser", "a@b.example", "x@visser.example", 100, time.Hour)
	noError(t, fx.apply(func(txn *spool.Txn) error {
		rejection := spool.Rejection{Category: uint8(replyclass.RelayDenied), Reply: mail.Reply{Code: 550, Text: "Unable to relay"}}
		return spool.SetProblem{Queue: "account/visser", Rejection: &rejection}.Apply(txn)
	}))
	for reason, want := range map[string]bool{"maintenance": true, spool.ImportSuspensionReason: false} {
		fx.suspendScope("account/visser", reason)
		fx.recount()
		overview, err := fx.admin.Overview(fx.ctx())
		noError(t, err)
		status, err := fx.admin.Status(fx.ctx())
		noError(t, err)
		totals, err := fx.Spool().Totals(fx.Now())
		noError(t, err)
		warns := slices.ContainsFunc(overview.Checks, func(c wire.Finding) bool { return c.Topic == wire.TopicRefusingServers })
		if got := []bool{warns, status.Refused > 0, totals.Rejecting > 0}; slices.Contains(got, !want) {
			t.Errorf("suspended with the reason %q: overview, status and metric warn: %v, want %v", reason, got, want)
		}
	}
}

func TestSuspensionsFindTheOneOfAQueue(t *testing.T) {
	fx := newFixture(t)
	for _, scope := range []spool.SuspensionScope{"out/b.example", "account/b", "account/a-b", "account/a"} {
		fx.suspendScope(scope, "")
	}
	all, err := fx.Spool().Suspensions()
	noError(t, err)
	for q, want := range map[spool.QueueName]bool{"account/a": true, "account/a-b": true, "account/ab": false, "out/b.example": true, "out/c": false} {
		if got := queues.Suspensions(all).ActiveFor(q, fx.Now()); (got != nil) != want {
			t.Errorf("%s: got %v, want %v", q, got, want)
		}
	}
}

func TestRulesPageOnlyCountsTheSuspensionsOfImports(t *testing.T) {
	fx := newFixture(t)
	fx.suspendScope("account/jansen", spool.ImportSuspensionReason)
	fx.suspendScope("account/visser", "maintenance")
	_, page := fx.newBrowser("anna", "operator").get("/rules")
	if strings.Contains(page, "account/jansen") || !strings.Contains(page, "account/visser") || !strings.Contains(page, "an import has suspended") {
		t.Error(page)
	}
}
