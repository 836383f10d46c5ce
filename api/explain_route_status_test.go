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
	"bsmtpd/test/tier"
)

// finishSession records a delivery session for jansen.
func (fx *fixture) finishSession(f spool.Finish) {
	fx.t.Helper()
	err := fx.apply(func(txn *spool.Txn) error {
		f.Queue = "account/jansen"
		f.Session = 7
		f.Began = txn.Now
		f.Cause = spool.CauseTimer
		f.LastSeenID = txn.NewID()
		for i := range f.Attempts {
			f.Attempts[i].Began = txn.Now
		}
		_, err := spool.Claim{Queue: f.Queue, Node: "n1", Session: f.Session, TTL: time.Minute, Cause: f.Cause}.Apply(txn)
		if err == nil {
			_, err = f.Apply(txn)
		}
		return err
	})
	if err != nil {
		fx.t.Fatal(err)
	}
}

func (fx *fixture) queueRow(id string) wire.QueueRow {
	fx.t.Helper()
	m, err := fx.admin.Message(fx.ctx(), id)
	if err != nil {
		fx.t.Fatal(err)
	}
	return m.Rows[0].QueueRow
}

func TestExplainReportsDeferredMailAfterALaterDelivery(t *testing.T) {
	for _, reply := range []mail.Reply{diskFull, {Status: mail.Status{4, 4, 2}, Text: "connection reset"}} {
		fx := newHealthyFixture(t)
		enqueueAged(time.Minute)(fx)
		attemptWithReply(reply)(fx)
		fx.finishSession(spool.Finish{Outcome: spool.OutcomeDone, Sent: 1, Reason: "250 ok"})
		e := fx.explain()
		if e.Verdict != wire.Warn || !strings.Contains(e.Summary, reply.Text) || e.Routes[0].Deferred != 1 {
			t.Errorf("%s: %s; routes %+v", e.Verdict, e.Summary, e.Routes)
		}
		fx.wantCustomerText("deferred", wire.Warn)
	}
}

func TestDeferringServerIsNotReportedAsFailing(t *testing.T) {
	fx := newHealthyFixture(t)
	id := fx.enqueue("account/jansen", "a@b.example", "x@jansen.example", 100, time.Minute)
	for range 2 {
		fx.finishSession(spool.Finish{Outcome: spool.OutcomeDone, Reason: "450 slow down", Progress: spool.Progress{Deferred: true}})
	}
	e := fx.explain()
	if e.Verdict != wire.Warn || e.Queue.Failures != 0 || e.Routes[0].Failures != 0 || strings.Contains(e.Summary, "failures") {
		t.Errorf("%s: %s; queue %+v", e.Verdict, e.Summary, e.Queue)
	}
	if got := fx.queueRow(id).Recipients[0].DelayReason; got != "not tried yet, because earlier mail was deferred: 450 slow down" {
		t.Errorf("delay reason = %q", got)
	}
}

func TestEachRouteHasItsOwnStatus(t *testing.T) {
	fx := newHealthyFixture(t)
	_, err := fx.admin.AddDomain(fx.ctx(), wire.Domain{Name: "hosted.example", Login: "jansen", Route: "192.0.2.20"})
	noError(t, err)
	var hostedRoute uint64
	noError(t, fx.apply(func(txn *spool.Txn) error {
		dest, err := directory.Reader{R: txn.Tx}.Lookup("bob@hosted.example")
		hostedRoute = directory.RouteID(dest.Account, dest.Domain, nil)
		return err
	}))
	hosted := fx.enqueue("account/jansen", "a@b.example", "bob@hosted.example", 100, time.Minute)
	fx.commandOffset = time.Hour // keeps the retry in the future
	failure := spool.Attempt{Route: hostedRoute, Outcome: spool.OutcomeFailed, Reason: "connection refused"}
	fx.finishSession(spool.Finish{Outcome: spool.OutcomeFailed, Attempts: []spool.Attempt{failure}})
	office := fx.enqueue("account/jansen", "a@b.example", "x@jansen.example", 200, 0)
	for id, want := range map[string]string{hosted: failure.Reason, office: ""} {
		if got := fx.queueRow(id).Recipients[0]; got.DelayReason != want {
			t.Errorf("%+v, want the reason %q", got, want)
		}
	}

	claimOnOtherNode(fx)
	e := fx.explain()
	if e.Verdict != wire.Bad || strings.Contains(e.Summary, "in progress") {
		t.Errorf("another route's session hides the failure: %s", e.Summary)
	}
	routes := e.Routes
	if r := routes[0]; r.Route != "192.0.2.20:25" || r.Verdict != wire.Bad || r.LastReply != failure.Reason || r.NextAttempt.IsZero() {
		t.Errorf("failing route: %+v", r)
	}
	if r := routes[1]; r.Verdict != wire.OK || r.State != wire.RouteActive || r.Bytes != 200 || r.LastReply != "" {
		t.Errorf("working route: %+v", r)
	}

	noError(t, fx.admin.HoldQueue(fx.ctx(), "account/jansen", wire.QueueHold{}))
	for _, r := range fx.explain().Routes {
		if r.State != wire.RouteHeld || !r.NextAttempt.IsZero() {
			t.Errorf("held route: %+v", r)
		}
	}
}

func TestExplainExaminesOnlyTheOldestMailOfAHugeQueue(t *testing.T) {
	tier.LongUnderRace(t)
	fx := newHealthyFixture(t)
	for range 5001 {
		enqueueAged(0)(fx)
	}
	if r := fx.explain().Routes[0]; !r.Partial || r.Messages != 5001 {
		t.Errorf("%+v", r)
	}
}

func TestExplainReportsARefusedNumberOfConnections(t *testing.T) {
	fx := newHealthyFixture(t)
	enqueueAged(time.Minute)(fx)
	for until, want := range map[time.Duration]bool{time.Hour: true, -time.Hour: false} {
		limit := spool.Concurrency{RefusedAbove: 2, RefusedUntil: mail.At(time.Now().Add(until))}
		fx.finishSession(spool.Finish{Outcome: spool.OutcomeDone, Progress: spool.Progress{Concurrency: &limit}})
		checks := fx.explain().Checks
		found := checks[slices.IndexFunc(checks, func(c wire.Check) bool { return c.Name == "last-attempt" })].Found
		if strings.Contains(found, "allowed only 2 connections") != want {
			t.Errorf("with a limit for %s: %s", until, found)
		}
	}
}
