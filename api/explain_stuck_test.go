package api

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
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
		"kept":        {spool.Deferral{History: spool.RetryHistory{NeedsEvidence: true}}, "bsmtpd queue retry --account jansen"},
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
	d.History.IsRejected, d.History.Stage = true, uint8(replyclass.Rcpt)
	fx.deferMessage(id, mail.Reply{Code: 550}, d)
	refusals := spool.Refusals{Addresses: spool.AddressRefusals{RetriedAt: mail.At(now)}}
	fx.finishSession(spool.Finish{Outcome: spool.OutcomeDone, Progress: spool.Progress{Refusals: &refusals}})
	if got := time.Unix(fx.queueRow(id).NextAttempt, 0).Sub(now).Round(10 * time.Minute); got != 2*time.Hour {
		t.Errorf("the next attempt for a rejected address is in %s", got)
	}
}
