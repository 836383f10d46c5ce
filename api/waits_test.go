package api

import (
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// A hold that waits for a session says so: else nobody knows whether the command hangs.
func TestAnActionThatWaitsSaysForWhat(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	id, _ := mail.ParseID(w.mail("account/jansen", "a@x.example", "info@jansen.example", 10, time.Hour))
	items := []spool.Item{{Queue: "account/jansen", ID: id}}
	if got := w.server.whoSends(items); got != "" {
		t.Errorf("nobody sends, and yet %q", got)
	}
	run(t, w.apply(func(m *spool.Moves) error {
		_, err := spool.Claim{Queue: "account/jansen", Node: "n2", Session: 1, Until: m.Now.Add(time.Hour), Cause: spool.CauseNew}.Apply(m)
		return err
	}))
	var lines []wire.Progress
	at := &worker{s: w.server, reporter: &reporter{emit: func(v any) error { lines = append(lines, v.(wire.Progress)); return nil }, flush: func() {}}}
	synctest.Test(t, func(t *testing.T) {
		_, err := at.patiently(items, func() (spool.Acted, error) { time.Sleep(20 * time.Second); return spool.Acted{}, nil })
		if err != nil || len(lines) != 1 || lines[0].Waits != "node n2 is delivering mail from account/jansen and has been asked to stop" {
			t.Errorf("%+v, %v", lines, err)
		}
		if _, err := at.patiently(items, func() (spool.Acted, error) { return spool.Acted{}, nil }); err != nil || len(lines) != 1 {
			t.Errorf("one that is done at once is told of: %+v, %v", lines, err)
		}
	})
}
