package api

import (
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// silenceProgress returns the progress of an attempt that leaves a limit of five connections for the given time.
func silenceProgress(d time.Duration) spool.Progress {
	return spool.Progress{Concurrency: &spool.Concurrency{RefusedAbove: 5, RefusedUntil: mail.At(time.Now().Add(d)), WentSilent: true}}
}

func TestExplainReportsARouteThatWentSilent(t *testing.T) {
	fx := newHealthyFixture(t)
	enqueueAged(time.Minute)(fx)
	for outcome, want := range map[spool.Outcome]wire.Verdict{spool.OutcomeFailed: wire.Warn, spool.OutcomeDone: wire.OK} {
		fx.finishSession(spool.Finish{Outcome: outcome, Progress: silenceProgress(time.Hour)})
		c := fx.explainCheck(t, "connections")
		if c.Verdict != want || !strings.Contains(c.Found, "limited to 5 connections") {
			t.Errorf("after the outcome %s: %+v", outcome, c)
		}
		if !strings.Contains(c.Advice, "banned") || !strings.Contains(c.Do, "firewall") {
			t.Errorf("the advice after the outcome %s: %+v", outcome, c)
		}
		if found := fx.explainCheck(t, "last-attempt").Found; strings.Contains(found, "allowed only") {
			t.Errorf("the silence is reported as a refusal: %s", found)
		}
	}

	fx.finishSession(spool.Finish{Outcome: spool.OutcomeFailed, Progress: silenceProgress(-time.Hour)})
	if slices.ContainsFunc(fx.explain().Checks, func(c wire.Check) bool { return c.Name == "connections" }) {
		t.Error("an expired limit is reported")
	}
}

func TestExplainNamesTheSilentRouteOfASplitQueue(t *testing.T) {
	fx := newHealthyFixture(t)
	_, err := fx.admin.AddDomain(fx.ctx(), wire.Domain{Name: "office.example", Login: "jansen", Route: "192.0.2.20"})
	noError(t, err)
	attempt := spool.Attempt{Outcome: spool.OutcomeDone, Progress: silenceProgress(time.Hour)}
	noError(t, fx.apply(func(txn *spool.Txn) error {
		dest, err := directory.Reader{R: txn.Tx}.Lookup("bob@office.example")
		attempt.Route = directory.RouteID(dest.Account, dest.Domain, nil)
		return err
	}))
	fx.enqueue("account/jansen", "a@b.example", "bob@office.example", 100, time.Minute)
	fx.finishSession(spool.Finish{Outcome: spool.OutcomeDone, Attempts: []spool.Attempt{attempt}})
	if found := fx.explainCheck(t, "connections").Found; !strings.HasPrefix(found, "192.0.2.20:25 went silent") {
		t.Error(found)
	}
}
