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

// A message was first deferred because the scanner was down, and then delayed because the customer's server was
// off. Its history must show both causes.
func TestHistoryShowsWhyAMessageIsLate(t *testing.T) {
	fx := newHealthyFixture(t)
	for ago, from := range []mail.Address{"a@b.example", "a@b.example", "else@b.example", "a@b.example"} {
		fx.commandOffset = -time.Duration(5-ago) * time.Hour
		noError(t, fx.apply(func(txn *spool.Txn) error {
			historyWriter := history.Writer{Tx: txn.Tx, Now: txn.Now, CommandID: txn.NewID()}
			return historyWriter.RecordRefusals(historyWriter.CommandID, history.RecordRefusals{Attempts: []history.Attempt{{Login: "jansen", From: from, To: []mail.Address{"x@jansen.example"},
				Verdict: history.Defer, Reply: "451 4.7.1 the scanner is down"}}})
		}))
	}
	fx.commandOffset = 0
	enqueueAged(time.Hour)(fx)
	var id mail.ID
	noError(t, fx.apply(func(txn *spool.Txn) (err error) {
		for msg := range (spool.Reader{R: txn.Tx}).Messages("account/jansen", 0, &err) {
			id = msg.ID
		}
		historyWriter := history.Writer{Tx: txn.Tx, Now: txn.Now.Add(-time.Hour), CommandID: id}
		return historyWriter.RecordArrival(id, &history.Attempt{Login: "jansen", From: "a@b.example", To: []mail.Address{"x@jansen.example"}})
	}))
	failAttempts(3)(fx)
	attempts := func() string {
		trace, err := fx.admin.MessageHistory(fx.ctx(), id.String())
		noError(t, err)
		var out []string
		for _, attempt := range trace.Rows[0].Tries {
			out = append(out, fmt.Sprintf("%s %d: %s", attempt.What, attempt.Times, attempt.Words))
		}
		return strings.Join(out, "; ")
	}
	if got := attempts(); got != "put-off 3: 451 4.7.1 the scanner is down; tried 3: no route to host" {
		t.Errorf("while it waits: %s", got)
	}
	noError(t, fx.apply(func(txn *spool.Txn) error {
		historyWriter := history.Writer{Tx: txn.Tx, Now: txn.Now, CommandID: txn.NewID()}
		return historyWriter.RecordEvent("jansen", id, history.Event{Kind: history.Delivered, LastFailureAt: txn.Now.Add(-time.Minute), LastFailure: "no route to host"})
	}))
	if got := attempts(); got != "put-off 3: 451 4.7.1 the scanner is down; tried 0: no route to host" {
		t.Errorf("when it has left: %s", got)
	}
}
