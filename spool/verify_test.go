package spool

import (
	"strings"
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// checkVerify checks that the verifier finds no fault in the records that the commands have written, even when it
// processes the bodies in many batches.
func (fx *fixture) checkVerify() {
	fx.Helper()
	for _, batchSize := range []int{1, maxBodyBatch} {
		v := &verifier{Reader: fx.reader(), fault: func(f Inconsistency) { fx.Errorf("verify: %s", f.Text) }}
		for _, err := range []error{v.verifyMessages(), v.verifyQueues(), v.verifyIndexes(), v.verifyBodies(batchSize)} {
			if err != nil {
				fx.Errorf("verify: %v", err)
			}
		}
	}
}

func TestVerifyFindsWhatIsWrong(t *testing.T) {
	queue := AccountQueue("jansen")
	other := AccountQueue("devries")
	for _, c := range []struct {
		name, want string
		lost       bool
		damage     func(fx *fixture, m Message, tx kv.Tx)
	}{
		{"a message that does not decode", "in queue account/jansen is damaged", true, func(fx *fixture, m Message, tx kv.Tx) { tx.Set(messageKey(queue, m.ID), []byte{0xff}) }},
		{"a queue that does not decode", "queue account/jansen is damaged", true, func(fx *fixture, m Message, tx kv.Tx) { tx.Set(queueKey(queue), []byte("nonsense")) }},
		{"a queue without a row", "has 2 messages but no queue record", true, func(fx *fixture, m Message, tx kv.Tx) { tx.Delete(queueKey(queue)) }},
		{"a body that is gone", "its body is missing", true, func(fx *fixture, m Message, tx kv.Tx) { tx.Delete(firstChunkKey(m.Body)) }},
		{"a body that is too short", "its body has 3 bytes", true, func(fx *fixture, m Message, tx kv.Tx) {
			tx.Set(firstChunkKey(m.Body), body.EncodeInline([]byte("abc")))
		}},
		{"a message that is gone", "records 2 messages and 12 bytes, but holds 1 and 6", false, func(fx *fixture, m Message, tx kv.Tx) { tx.Delete(messageKey(queue, m.ID)) }},
		{"a message that is gone, seen in the index", "refers to missing message", false, func(fx *fixture, m Message, tx kv.Tx) { tx.Delete(messageKey(queue, m.ID)) }},
		{"held mail that is counted and not there", "records 2 held messages, but has 0", false, func(fx *fixture, m Message, tx kv.Tx) {
			q := fx.queue(queue)
			q.Held = 2
			tx.Set(queueKey(queue), kv.Encode(&q))
		}},
		{"held mail that is not counted", "records 0 held messages, but has 1", false, func(fx *fixture, m Message, tx kv.Tx) {
			m.Hold = &Hold{By: "anna"}
			tx.Set(messageKey(queue, m.ID), kv.Encode(&m))
		}},
		{"an empty queue that counts held mail", "records 1 held messages, but has 0", false, func(fx *fixture, m Message, tx kv.Tx) {
			tx.Set(queueKey(other), kv.Encode(&Queue{Name: other, Held: 1}))
		}},
		{"an unreferenced body", "belongs to no message", false, func(fx *fixture, m Message, tx kv.Tx) {
			tx.Set(firstChunkKey(m.Body+99), body.EncodeInline([]byte("abc")))
		}},
		{"a body that is counted too seldom", "it would be deleted too early", true, func(fx *fixture, m Message, tx kv.Tx) {
			msg := m
			msg.Queue = other
			tx.Set(messageKey(other, m.ID), kv.Encode(&msg))
		}},
		{"no schedule", "missing from the schedule", false, func(fx *fixture, m Message, tx kv.Tx) {
			q := fx.queue(queue)
			tx.Delete(schedKey(q.Next, queue))
		}},
		{"no index", "not in the index by ID", false, func(fx *fixture, m Message, tx kv.Tx) { tx.Delete(idIndexKey(m.ID, queue)) }},
		{"a pending DSN that does not decode", "a pending DSN is damaged", true, func(fx *fixture, m Message, tx kv.Tx) {
			tx.Set(dsnKey(DSNKey{ID: m.ID, Queue: queue, Seq: 1}), []byte{0xff})
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			fx := newFixture(t)
			defer fx.close()
			fx.limits["jansen"], fx.limits["devries"] = 1000, 1000
			var id mail.ID
			for range 2 {
				got := mustResult(fx, func(m *Txn) (EnqueueResult, error) {
					return m.Enqueue(Enqueue{Size: 6, Targets: []Target{{Queue: queue, To: []mail.Recipient{{Address: "a@jansen.example"}}}}}, []byte("a body"))
				})
				id = got.ID
			}
			fx.checkInvariants()
			msg, ok, err := fx.reader().Message(queue, id)
			if err != nil || !ok {
				t.Fatal(err)
			}
			fx.mustApply(func(m *Txn) error { c.damage(fx, msg, m.Tx); return nil })
			found := false
			_, err = fx.reader().Verify(func(f Inconsistency) {
				if strings.Contains(f.Text, c.want) && f.Lost == c.lost {
					found = true
				}
				t.Log(f.Lost, f.Text)
			}, nil)
			if err != nil || !found {
				t.Errorf("%q (lost: %v) was not reported; %v", c.want, c.lost, err)
			}
		})
	}
}
