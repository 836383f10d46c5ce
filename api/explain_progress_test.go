package api

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// A server that takes eight minutes per message seems to be down, so the explanation shows the progress.
func TestExplainDistinguishesSlowFromDeadServers(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	for range 4 {
		fx.enqueue("account/jansen", "anna@example.net", "info@jansen.example", 100, time.Minute)
	}
	holdMessages(2)(fx)
	fx.commandOffset = -24 * time.Minute
	claimOnOtherNode(fx)
	fx.commandOffset = 0
	found := func() string {
		e, err := fx.admin.ExplainTo(fx.ctx(), "jansen", "", false, false)
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range e.Checks {
			if c.Name == "next-attempt" {
				return c.Found
			}
		}
		return ""
	}
	if got := found(); !strings.HasPrefix(got, "a delivery session on node n2 has been running for ") {
		t.Errorf("nothing was sent yet: %s", got)
	}
	noError(t, fx.apply(func(txn *spool.Txn) error {
		for _, ago := range []time.Duration{2 * time.Hour, 16 * time.Minute, 8 * time.Minute, time.Minute, time.Hour} {
			id := txn.NewID()
			historyWriter := history.Writer{Tx: txn.Tx, Now: txn.Now.Add(-ago), CommandID: id}
			if err := historyWriter.RecordArrival(id, &history.Attempt{Login: "jansen", From: "anna@example.net", To: []mail.Address{"info@jansen.example"}}); err != nil {
				return err
			}
			if err := historyWriter.RecordEvent("jansen", id, history.Event{At: txn.Now.Add(-ago), Kind: history.Delivered}); err != nil {
				return err
			}
		}
		return nil
	}))
	if got := found(); !strings.HasPrefix(got, "3 of 5 sent, 48") || !strings.Contains(got, " s per message; a delivery session on node n2 ") {
		t.Errorf("it said: %s", got)
	}
	if c := fx.explainCheck(t, "port25"); !strings.Contains(c.Found, "receiving mail, so it was not probed") {
		t.Errorf("a probe could be the connection that causes a ban: %+v", c)
	}
	if s, err := fx.admin.Status(fx.ctx()); err != nil || s.HeldMessages != 2 || s.Held != 0 || s.Active != 1 {
		t.Errorf("want two individually held messages: %+v, %v", s, err)
	}
	noError(t, fx.admin.HoldQueue(fx.ctx(), "account/jansen", wire.QueueHold{}))
	if s, err := fx.admin.Status(fx.ctx()); err != nil || s.HeldMessages != 4 || s.Held != 1 {
		t.Errorf("the queue is held: %+v, %v", s, err)
	}
}
