package api

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/historyview"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// A message's history shows the holds that delayed it, but not those from before it arrived or after it left.
func TestHistoryShowsWhoHeldTheMessage(t *testing.T) {
	fx := newHealthyFixture(t)
	var ids []mail.ID
	arrive := func() {
		noError(t, fx.apply(func(txn *spool.Txn) error {
			id := txn.NewID()
			ids = append(ids, id)
			historyWriter := history.Writer{Tx: txn.Tx, Now: txn.Now, CommandID: id}
			return historyWriter.RecordArrival(id, &history.Attempt{Login: "jansen", From: "anna@shop.example", To: []mail.Address{"info@jansen.example"}})
		}))
	}
	audit := func(action, object, after, reason string) {
		fx.clockOffset += time.Minute
		noError(t, fx.apply(func(txn *spool.Txn) error {
			return directory.AuditRecord{By: "root@admin.sock", Action: action, Object: object, After: after, Reason: reason}.Apply(txn.Tx, txn.Now)
		}))
	}
	audit("queue hold", "account/jansen", "", "before it came")
	fx.clockOffset += time.Minute
	arrive()
	arrive()
	audit("queue hold", "2 messages", fmt.Sprintf("account/jansen %s\naccount/pietersen %s", ids[0], ids[1]), "looks odd")
	audit("queue release", fmt.Sprintf("account/jansen %s", ids[0]), fmt.Sprintf("account/jansen %s", ids[0]), "")
	audit("queue hold", "account/pietersen", "", "another's")
	audit("queue hold", "account/jansen", "", "his server is ill")
	for i, want := range []string{"held looks odd; let-go ; held his server is ill", "held his server is ill"} {
		trace, err := fx.admin.MessageHistory(fx.ctx(), ids[i].String())
		noError(t, err)
		var got []string
		for _, h := range trace.Rows[0].Holds {
			got = append(got, h.What+" "+h.Words)
		}
		if s := strings.Join(got, "; "); s != want {
			t.Errorf("message %d: %q, want %q", i, s, want)
		}
	}
}

func TestHistoryAndFindShowEveryKindOfHold(t *testing.T) {
	holdMessage := func(h spool.Hold) func(*spool.Txn, *spool.Message) error {
		return func(txn *spool.Txn, m *spool.Message) error { return txn.HoldEnqueued(m, &h) }
	}
	holdQueue := func(d time.Duration) func(*spool.Txn, *spool.Message) error {
		return func(txn *spool.Txn, m *spool.Message) error {
			return spool.HoldQueue{Queue: m.Queue, By: "root@admin.sock", Reason: "private", Until: txn.Now.Add(d)}.Apply(txn)
		}
	}
	suspend := func(scope spool.SuspensionScope) func(*spool.Txn, *spool.Message) error {
		return func(txn *spool.Txn, _ *spool.Message) error {
			return spool.Suspend{Scope: scope, By: "root@admin.sock", Reason: "private"}.Apply(txn)
		}
	}
	for name, c := range map[string]struct {
		queue       spool.QueueName
		hold        func(*spool.Txn, *spool.Message) error
		onHold, own bool
	}{
		"staff":              {"account/jansen", holdMessage(spool.Hold{By: "root@admin.sock", Reason: "private"}), true, true},
		"outbound spam":      {"out/shop.example", holdMessage(spool.Hold{By: spool.BySpamCheck}), true, true},
		"queue":              {"account/jansen", holdQueue(2 * time.Hour), true, false},
		"expired queue hold": {"account/jansen", holdQueue(time.Minute), false, false},
		"suspension":         {"out/shop.example", suspend(spool.ScopeAll), true, false},
		"another suspension": {"account/jansen", suspend("out/shop.example"), false, false},
	} {
		t.Run(name, func(t *testing.T) {
			fx := newFixture(t)
			fx.addAccount("jansen")
			id, err := mail.ParseID(fx.enqueue(string(c.queue), "jan@jansen.example", "anna@shop.example", 100, 0))
			noError(t, err)
			m, _, err := fx.Spool().Message(c.queue, id)
			noError(t, err)
			fx.mustApplyTxn(func(txn *spool.Txn) error {
				if err := c.hold(txn, &m); err != nil {
					return err
				}
				attempt := history.Attempt{Login: "jansen", Outbound: c.queue.IsOutbound(), From: m.From, To: []mail.Address{"anna@shop.example"}}
				historyWriter := history.Writer{Tx: txn.Tx, Now: txn.Now, CommandID: id}
				return historyWriter.RecordArrival(id, &attempt)
			})
			fx.clockOffset += time.Hour
			trace, err := fx.customerClient("jansen").MessageHistory(fx.ctx(), id.String())
			noError(t, err)
			row := trace.Rows[0]
			if row.State != "waiting" || row.OnHold != c.onHold || row.Held != c.own || strings.Contains(fmt.Sprint(row), "private") {
				t.Errorf("history: %+v", row)
			}
			if outcome := historyview.Outcome(&row, nil, nil); (outcome == "on hold") != c.onHold {
				t.Errorf("outcome: %s", outcome)
			}
			found, err := fx.admin.Find(fx.ctx(), id.String())
			noError(t, err)
			if hit := found.Hits[0]; hit.State != "waiting" || hit.OnHold != c.onHold {
				t.Errorf("find: %+v", hit)
			}
		})
	}
}

func TestFindAndExplainDoNotPromiseAHeldCopy(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("bakker")
	fx.addAccount("jansen")
	id, err := mail.ParseID(fx.enqueue("account/jansen", "shop@shop.example", "info@jansen.example", 100, 0))
	noError(t, err)
	m, _, err := fx.Spool().Message("account/jansen", id)
	noError(t, err)
	fx.mustApplyTxn(func(txn *spool.Txn) error {
		w := history.Writer{Tx: txn.Tx, Now: txn.Now, CommandID: id}
		for _, login := range []mail.Login{"bakker", "jansen"} {
			attempt := history.Attempt{Login: login, From: m.From, To: []mail.Address{mail.Address("info@" + login + ".example")}}
			if err := w.RecordArrival(id, &attempt); err != nil {
				return err
			}
		}
		return txn.HoldEnqueued(&m, &spool.Hold{By: "root@admin.sock"})
	})
	found, err := fx.admin.Find(fx.ctx(), id.String())
	noError(t, err)
	if len(found.Hits) != 1 || !found.Hits[0].OnHold {
		t.Errorf("find: %+v", found.Hits)
	}
	e, err := fx.admin.ExplainTo(fx.ctx(), "jansen", "en", false, false)
	noError(t, err)
	if says := findCheck(t, e, "queue").Says; strings.Contains(says, "delivered automatically") {
		t.Errorf("explain: %s", says)
	}
}
