package api

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// "Your message came nine hours late": the scanner was down, so its sender had to come again, and then the customer's
// server was off. A way that only says "accepted" tells neither.
func TestAWayTellsWhyAMessageIsLate(t *testing.T) {
	w := well(t)
	for ago, from := range []mail.Address{"a@b.example", "a@b.example", "else@b.example", "a@b.example"} {
		w.clock = -time.Duration(5-ago) * time.Hour
		run(t, w.apply(func(m *spool.Txn) error {
			past := history.Writer{Tx: m.Tx, Now: m.Now, CommandID: m.NewID()}
			return past.RecordRefusals(past.CommandID, history.RecordRefusals{Attempts: []history.Attempt{{Login: "jansen", From: from, To: []mail.Address{"x@jansen.example"},
				Verdict: history.Defer, Reply: "451 4.7.1 the scanner is down"}}})
		}))
	}
	w.clock = 0
	queuedFor(time.Hour)(w)
	var id mail.ID
	run(t, w.apply(func(m *spool.Txn) (err error) {
		for msg := range (spool.Reader{R: m.Tx}).Messages("account/jansen", 0, &err) {
			id = msg.ID
		}
		past := history.Writer{Tx: m.Tx, Now: m.Now.Add(-time.Hour), CommandID: id}
		return past.RecordArrival(id, &history.Attempt{Login: "jansen", From: "a@b.example", To: []mail.Address{"x@jansen.example"}})
	}))
	failedTimes(3)(w)
	said := func() string {
		way, err := w.admin.Way(w.ctx(), id.String())
		run(t, err)
		var out []string
		for _, one := range way.Rows[0].Tries {
			out = append(out, fmt.Sprintf("%s %d: %s", one.What, one.Times, one.Words))
		}
		return strings.Join(out, "; ")
	}
	if got := said(); got != "put-off 3: 451 4.7.1 the scanner is down; tried 3: no route to host" {
		t.Errorf("while it waits: %s", got)
	}
	run(t, w.apply(func(m *spool.Txn) error {
		past := history.Writer{Tx: m.Tx, Now: m.Now, CommandID: m.NewID()}
		return past.RecordEvent("jansen", id, history.Event{Kind: history.Delivered, LastFailureAt: m.Now.Add(-time.Minute), LastFailure: "no route to host"})
	}))
	if got := said(); got != "put-off 3: 451 4.7.1 the scanner is down; tried 0: no route to host" {
		t.Errorf("when it has left: %s", got)
	}
}
