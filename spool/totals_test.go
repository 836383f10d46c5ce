package spool

import (
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestTotalsIgnoreMailboxesForOldest(t *testing.T) {
	db, err := kv.Open("db", kv.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	tx := db.Begin()
	id := mail.ID(0)
	txn := &Txn{Tx: tx, Settings: DefaultSettings(), NewID: func() mail.ID { id++; return id },
		Charge: func(QueueName, int64) (TargetResult, error) { return TargetResult{}, nil },
		Refund: func(QueueName, int64, int64) error { return nil }}
	for i, q := range []QueueName{MailboxQueue("jansen"), AccountQueue("jansen"), AccountQueue("jansen"), OutboundQueue("example.net")} {
		txn.Now = mail.Time(1000 + i)
		c := Enqueue{Size: 10, Targets: []Target{{Queue: q, To: []mail.Recipient{{Address: "a@b.example"}}}}}
		if _, err := txn.Enqueue(c, make([]byte, 10)); err != nil {
			t.Fatal(err)
		}
	}
	filtered := EnqueueFiltered{Enqueue: Enqueue{Size: 10, Targets: []Target{{Queue: QuarantineQueue("jansen"), To: []mail.Recipient{{Address: "a@b.example"}}}}},
		Copies: []Copy{{QuarantineLimit: 10}}}
	if _, err := txn.EnqueueFiltered(filtered, make([]byte, 10)); err != nil {
		t.Fatal(err)
	}
	// Simulate a queue that is missing from the schedule.
	q, err := txn.loadQueue(AccountQueue("jansen"))
	if err != nil {
		t.Fatal(err)
	}
	q.Failing = true
	q.schedule(0, CauseNone)
	if err := txn.putQueue(q); err != nil {
		t.Fatal(err)
	}
	if err := tx.Commit(); err != nil {
		t.Fatal(err)
	}
	got, err := Reader{R: db}.Totals(2000)
	want := Totals{Account: QueueTotals{1, 2, 20}, Mailbox: QueueTotals{1, 1, 10}, Quarantine: QueueTotals{1, 1, 10}, Outbound: QueueTotals{1, 1, 10}, Failing: 1, Unscheduled: 1, Oldest: 1001}
	if err != nil || got != want {
		t.Errorf("%+v, %v; want %+v", got, err, want)
	}
}

// Monitoring must see the oldest waiting message even if a large amount of quarantined spam precedes it.
func TestTheOldestMessageIsFoundBehindAnyNumberInQuarantine(t *testing.T) {
	fx := newFixture(t)
	defer fx.close()
	s := &scenario{fixture: fx}
	s.limits["jansen"], s.limits["devries"] = 1000, 1000
	s.mustApply(func(txn *Txn) error {
		for i := range maxOldestScan + 1 {
			if err := txn.Tx.Set(idIndexKey(mail.ID(i+1), quarantineQueue), nil); err != nil {
				return err
			}
		}
		return nil
	})
	s.Enqueue("jansen")
	want := s.now
	s.Advance(time.Hour)
	s.Enqueue("devries")
	if got, err := s.reader().Totals(s.now); got.Oldest != want || err != nil {
		t.Errorf("the oldest message came at %d, and not at %d; %v", got.Oldest, want, err)
	}
}
