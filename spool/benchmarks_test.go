package spool

import (
	"io"
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// benchMove times one move of a message of 4 KiB, whose body stays in the log, on the same
// rows each time: nothing is written.
func benchMove(b *testing.B, prepare, move func(*Moves) error) {
	w := newBench(b)
	defer w.close()
	w.limits["jansen"] = 1 << 40
	w.must(prepare)
	charge := func(QueueName, int64) (TargetResult, error) { return TargetResult{}, nil }
	refund := func(QueueName, int64, int64) error { return nil }
	newID := func() mail.ID { return mail.NewID(1000, 0) }
	b.ReportAllocs()
	for b.Loop() {
		batch := w.db.Begin()
		m := Moves{Tx: kv.NewOverlay(batch), Now: w.now, Set: w.set, Charge: charge, Refund: refund, NewID: newID,
			Place: func(chunk []byte) body.LogPos { return body.LogPos{Index: 1000, Len: uint32(len(chunk))} }}
		if err := move(&m); err != nil {
			b.Fatal(err)
		}
		if err := batch.Discard(); err != nil {
			b.Fatal(err)
		}
	}
}

func enqueue4K(queues ...QueueName) func(*Moves) error {
	body := make([]byte, 4096)
	c := Enqueue{Envelope: mail.Envelope{From: "sender@example.net"}, Size: int64(len(body))}
	for _, q := range queues {
		c.Targets = append(c.Targets, Target{Queue: q, To: []mail.Recipient{{Address: "r@example.com"}}})
	}
	return func(m *Moves) error {
		_, err := m.Enqueue(c, body)
		return err
	}
}

func BenchmarkEnqueue(b *testing.B) {
	benchMove(b, enqueue4K("account/jansen"), enqueue4K("account/jansen"))
}

// BenchmarkEnqueueForTwo: the body is counted.
func BenchmarkEnqueueForTwo(b *testing.B) {
	two := enqueue4K("account/jansen", "out/example.org")
	benchMove(b, two, two)
}

func BenchmarkSettle(b *testing.B) {
	st := Settle{Queue: "account/jansen", Results: []Result{{ID: mail.NewID(1, 0), To: []RecipientResult{{Address: "r@example.com", Fate: Sent}}}}}
	benchMove(b, enqueue4K("account/jansen"), func(m *Moves) error {
		out, err := st.Apply(m)
		if err == nil && out.Removed != 1 {
			b.Fatal("the message did not leave")
		}
		return err
	})
}

func BenchmarkReadBody(b *testing.B) {
	w := newBench(b)
	defer w.close()
	w.limits["jansen"] = 1 << 40
	w.must(enqueue4K("account/jansen"))
	id, r := mail.NewID(1, 0), w.reader()
	b.Run("whole", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			if text, err := r.Whole(&Message{Body: id, Size: 4096}); err != nil || len(text) != 4096 {
				b.Fatal(len(text), err)
			}
		}
	})
	b.Run("by pieces", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			text, err := r.Body(id)
			if err != nil {
				b.Fatal(err)
			}
			if n, err := io.Copy(io.Discard, text); err != nil || n != 4096 {
				b.Fatal(n, err)
			}
		}
	})
}
