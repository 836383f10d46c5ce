package api

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/rejection"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// deferMessage records a session that defers a message for x@jansen.example and delivers other mail.
func (fx *fixture) deferMessage(id string, reply mail.Reply, d spool.Deferral) {
	fx.t.Helper()
	parsed, _ := mail.ParseID(id)
	to := spool.RecipientResult{Address: "x@jansen.example", Status: spool.Deferred, Reply: reply, Deferral: d}
	result := spool.Result{ID: parsed, RetryAt: d.RetryAt, To: []spool.RecipientResult{to}}
	fx.finishSession(spool.Finish{Outcome: spool.OutcomeDone, Sent: 1, Reason: "the route's reason", Results: []spool.Result{result}})
}

func TestExplainNamesInterruptedAndKeptMail(t *testing.T) {
	for name, c := range map[string]struct {
		deferral spool.Deferral
		want     string
	}{
		"interrupted": {spool.Deferral{Interruptions: 2}, "was cut off 2 times"},
		"kept":        {spool.Deferral{History: spool.RetryHistory{IsRejected: true}}, "bsmtpd queue retry --account jansen"},
		"deferred":    {spool.Deferral{History: spool.RetryHistory{AtFallback: true}}, "the route's reason"},
	} {
		fx := newHealthyFixture(t)
		fx.deferMessage(fx.enqueue("account/jansen", "a@b.example", "x@jansen.example", 100, time.Minute), diskFull, c.deferral)
		if got := fx.explain().Summary; !strings.Contains(got, c.want) {
			t.Errorf("%s: %s", name, got)
		}
		fx.wantCustomerText(name, wire.Warn)
	}
}

func TestRejectedMailShowsItsRemedyAndWhenItCanBounce(t *testing.T) {
	for _, c := range []struct {
		reason               rejection.Reason
		reply, check, advice string
	}{
		{rejection.FormerUser, "no such user", "kept", "add it to the server"},
		{rejection.Client, "SPF fail - not authorized", "policy", "SPF and DMARC"},
		{rejection.Client, "too many messages per hour", "policy", "limit"},
	} {
		fx := newHealthyFixture(t)
		id := fx.enqueue("account/jansen", "a@b.example", "x@jansen.example", 100, time.Minute)
		now := mail.At(fx.explain().At)
		d := spool.Deferral{RetryAt: now.Add(time.Hour), Rejection: rejection.Record{Reason: c.reason, First: now, Last: now}}
		d.History = spool.RetryHistory{IsRejected: true, Stage: uint8(replyclass.Rcpt)}
		fx.deferMessage(id, mail.Reply{Code: 550, Text: c.reply}, d)
		due := now.Add(c.reason.Wait()).Std().UTC()
		got := findCheck(t, fx.explain(), c.check)
		if !strings.Contains(got.Found, due.Format(time.DateOnly)) || !strings.Contains(got.Advice, c.advice) {
			t.Errorf("%s: %+v", c.reply, got)
		}
		fx.wantCustomerText(c.check, wire.Warn)
		if to := fx.queueRow(id).Recipients[0]; to.DelayReason != "550 "+c.reply || to.EarliestBounce != due.Unix() {
			t.Errorf("%s: %+v", c.reply, to)
		}
	}
}

func TestPartialProblemIsAWarningWhileMailIsQueued(t *testing.T) {
	fx := newHealthyFixture(t)
	id := fx.enqueue("account/jansen", "a@b.example", "x@jansen.example", 100, time.Minute)
	problem := spool.Rejection{Category: uint8(replyclass.SenderAuth), Reply: mail.Reply{Code: 550}, IsPartial: true}
	noError(t, fx.apply(spool.SetProblem{Queue: "account/jansen", Rejection: &problem}.Apply))
	isReported := func() bool {
		status, err := fx.admin.Status(fx.ctx())
		noError(t, err)
		if e := fx.explain(); status.Refused != 0 || e.Queue.Refuses != "" || findCheck(t, e, "server").Verdict != wire.OK {
			t.Errorf("the server is said to reject all mail: %d, %+v", status.Refused, e)
		}
		return strings.Contains(strings.Join(status.Warnings, "\n"), "five days: jansen")
	}
	if !isReported() {
		t.Error("the status has no warning")
	}
	_, err := fx.admin.Act(fx.ctx(), wire.Action{Action: "bounce", IDs: []string{id}}, nil)
	noError(t, err)
	if isReported() {
		t.Error("the status warns about an empty queue")
	}
}

func TestGeneratedReplyIsListedWithoutItsCodes(t *testing.T) {
	fx := newHealthyFixture(t)
	id := fx.enqueue("account/jansen", "a@b.example", "x@jansen.example", 100, time.Minute)
	parsed, _ := mail.ParseID(id)
	for cause, want := range map[fault.Cause]string{fault.Other: diskFull.String(), fault.Generated: diskFull.Text, fault.Body: diskFull.Text} {
		to := spool.RecipientResult{Address: "x@jansen.example", Status: spool.Deferred, Reply: diskFull, Fault: cause}
		fx.finishSession(spool.Finish{Outcome: spool.OutcomeDone, Results: []spool.Result{{ID: parsed, To: []spool.RecipientResult{to}}}})
		if got := fx.queueRow(id).Recipients[0].DelayReason; got != want {
			t.Errorf("%s: %q, want %q", cause, got, want)
		}
	}
}

func TestExplainGivesTheCommandThatBouncesStuckMail(t *testing.T) {
	fx := newHealthyFixture(t)
	deferOften := func(days time.Duration, attempts int) string {
		id := fx.enqueue("account/jansen", "a@b.example", "x@jansen.example", 100, days*24*time.Hour)
		for range attempts {
			fx.deferMessage(id, diskFull, spool.Deferral{Scope: spool.ScopeMessage})
		}
		return id
	}
	stuck := deferOften(6, 6)
	deferOften(6, 1)
	deferOften(4, 6)
	_, ref, _ := strings.Cut(findCheck(t, fx.explain(), "stuck").Advice, "bsmtpd queue bounce ")
	if ref != "account/jansen:"+stuck {
		t.Fatalf("the command selects %q", ref)
	}
	fx.wantCustomerText("stuck", wire.Warn)
	for want, ref := range []string{"account/bakker:" + stuck, ref} {
		p, err := fx.admin.Act(fx.ctx(), wire.Action{Action: "bounce", IDs: []string{ref}}, nil)
		if err != nil || int(p.Done) != want {
			t.Errorf("%s: %+v, %v", ref, p, err)
		}
	}
}

func TestQueueListShowsTheRetryAfterABackoff(t *testing.T) {
	fx := newHealthyFixture(t)
	id := fx.enqueue("account/jansen", "a@b.example", "x@jansen.example", 100, time.Minute)
	now := fx.explain().At
	d := spool.Deferral{RetryAt: mail.At(now.Add(70 * time.Minute)), History: spool.RetryHistory{Backoffs: 2}}
	fx.deferMessage(id, mail.Reply{Code: 554}, d)
	if got := time.Unix(fx.queueRow(id).NextAttempt, 0).Sub(now).Round(10 * time.Minute); got != 80*time.Minute {
		t.Errorf("the next attempt is in %s", got)
	}
	first := spool.Deferral{RetryAt: d.RetryAt, EarlyAt: d.RetryAt, History: spool.RetryHistory{Backoffs: 1, IsRejected: true}}
	fx.deferMessage(id, mail.Reply{Code: 554}, first)
	if got := fx.queueRow(id).NextAttempt; got != d.RetryAt.Std().Unix() {
		t.Errorf("the next attempt after a first rejection is in %s", time.Unix(got, 0).Sub(now))
	}
	d.History.IsRejected, d.History.Stage = true, uint8(replyclass.Rcpt)
	fx.deferMessage(id, mail.Reply{Code: 550}, d)
	refusals := spool.Refusals{Addresses: spool.AddressRefusals{RetriedAt: mail.At(now)}}
	fx.finishSession(spool.Finish{Outcome: spool.OutcomeDone, Progress: spool.Progress{Refusals: &refusals}})
	if got := time.Unix(fx.queueRow(id).NextAttempt, 0).Sub(now).Round(10 * time.Minute); got != 2*time.Hour {
		t.Errorf("the next attempt for a rejected address is in %s", got)
	}
}
