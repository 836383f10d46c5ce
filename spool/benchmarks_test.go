package spool

import (
	"io"
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// benchmarkTxn measures one command on a 4 KiB message whose body stays in the Raft log. Nothing is committed, so
// every iteration sees the same state.
func benchmarkTxn(b *testing.B, prepare, apply func(*Txn) error) {
	fx := newFixture(b)
	defer fx.close()
	fx.limits["jansen"] = 1 << 40
	fx.mustApply(prepare)
	charge := func(QueueName, int64) (TargetResult, error) { return TargetResult{}, nil }
	refund := func(QueueName, int64, int64) error { return nil }
	newID := func() mail.ID { return mail.NewID(1000, 0) }
	b.ReportAllocs()
	for b.Loop() {
		batch := fx.db.Begin()
		txn := Txn{Tx: kv.NewOverlay(batch), Now: fx.now, Settings: fx.settings, Charge: charge, Refund: refund, NewID: newID,
			LocateChunk: func(chunk []byte) body.LogPos { return body.LogPos{Index: 1000, Len: uint32(len(chunk))} }}
		if err := apply(&txn); err != nil {
			b.Fatal(err)
		}
		if err := batch.Discard(); err != nil {
			b.Fatal(err)
		}
	}
}

func enqueue4K(queues ...QueueName) func(*Txn) error {
	body := make([]byte, 4096)
	c := Enqueue{Envelope: mail.Envelope{From: "sender@example.net"}, Size: int64(len(body))}
	for _, q := range queues {
		c.Targets = append(c.Targets, Target{Queue: q, To: []mail.Recipient{{Address: "r@example.com"}}})
	}
	return func(txn *Txn) error {
		_, err := txn.Enqueue(c, body)
		return err
	}
}

func BenchmarkEnqueue(b *testing.B) {
	benchmarkTxn(b, enqueue4K("account/jansen"), enqueue4K("account/jansen"))
}

// BenchmarkEnqueueForTwo enqueues to two queues, so the body needs a reference count record.
func BenchmarkEnqueueForTwo(b *testing.B) {
	two := enqueue4K("account/jansen", "out/example.org")
	benchmarkTxn(b, two, two)
}

func BenchmarkSettle(b *testing.B) {
	st := Settle{Queue: "account/jansen", Results: []Result{{ID: mail.NewID(1, 0), To: []RecipientResult{{Address: "r@example.com", Status: Sent}}}}}
	benchmarkTxn(b, enqueue4K("account/jansen"), func(txn *Txn) error {
		out, err := st.Apply(txn)
		if err == nil && out.Removed != 1 {
			b.Fatal("the message did not leave")
		}
		return err
	})
}

func BenchmarkReadBody(b *testing.B) {
	fx := newFixture(b)
	defer fx.close()
	fx.limits["jansen"] = 1 << 40
	fx.mustApply(enqueue4K("account/jansen"))
	id, r := mail.NewID(1, 0), fx.reader()
	b.Run("whole", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			if data, err := r.ReadSmall(&Message{Body: id, Size: 4096}); err != nil || len(data) != 4096 {
				b.Fatal(len(data), err)
			}
		}
	})
	b.Run("by pieces", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			data, err := r.OpenBody(id)
			if err != nil {
				b.Fatal(err)
			}
			if n, err := io.Copy(io.Discard, data); err != nil || n != 4096 {
				b.Fatal(n, err)
			}
		}
	})
}
