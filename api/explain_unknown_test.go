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
	w := well(t)
	queuedFor(time.Hour)(w)
	reply := mail.Reply{Code: 550, Status: mail.Status{5, 1, 1}, Text: "no such user (deferred until 2030-01-02 03:04 UTC: some reason)"}
	run(t, w.apply(func(m *spool.Txn) (err error) {
		if _, err := (spool.Claim{Queue: "account/jansen", Node: "n1", Session: 7, TTL: time.Minute}).Apply(m); err != nil {
			return err
		}
		done := spool.Finish{Queue: "account/jansen", Session: 7, Outcome: spool.OutcomeDone, Began: m.Now}
		for msg := range (spool.Reader{R: m.Tx}).Messages("account/jansen", 0, &err) {
			done.Results = append(done.Results, spool.Result{ID: msg.ID,
				To: []spool.RecipientResult{{Address: msg.To[0].Address, Status: spool.Deferred, Reply: reply, StartsGrace: true}}})
		}
		if err == nil {
			_, err = done.Apply(m)
		}
		return err
	}))
	if c := check(t, w.explain(), "server"); c.Verdict != wire.Warn || !strings.Contains(c.Found, reply.String()) {
		t.Errorf("%+v", c)
	}
	w.toldToHim("server", wire.Warn)

	deserted(w)
	if c := check(t, w.explain(), "server"); c.Verdict != wire.Bad || !strings.Contains(c.Found, reply.String()) {
		t.Errorf("with a server that has no users: %+v", c)
	}
}
