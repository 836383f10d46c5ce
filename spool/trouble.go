package spool

import (
	"fmt"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Trouble is that a queue's server takes nothing, for a reason that is not the mail: the
// route or the server is set wrong. What waits is kept until somebody has mended that. The
// row stays while the customer is offline, when the queue's own last words are others.
type Trouble struct {
	Queue QueueName `cbor:"-"`
	Since mail.Time `cbor:"1,keyasint"` // when it was first seen
	Found Found     `cbor:"2,keyasint"` // when it was last news
	Told  mail.Time `cbor:"3,keyasint,omitempty"`
}

// Found is what a server said, and what that is about.
type Found struct {
	About  uint8      `cbor:"1,keyasint"` // replyclass.About
	Reply  mail.Reply `cbor:"2,keyasint"`
	Remote string     `cbor:"3,keyasint,omitempty"` // the server, as a route names it
}

// Same reports whether two findings ask for the same repair.
func (f Found) Same(g Found) bool { return f.About == g.About && f.Reply.Code == g.Reply.Code }

// Blame says that a queue's server takes nothing, or (Found nil) that it has taken
// something again.
type Blame struct {
	Queue QueueName `cbor:"1,keyasint"`
	Found *Found    `cbor:"2,keyasint,omitempty"`
	Anew  bool      `cbor:"3,keyasint,omitempty"` // the way to the server was changed since it was first said
}

// Apply notes it. A queue that has gone has no trouble.
func (c Blame) Apply(m *Moves) error {
	if err := c.Queue.check(); err != nil {
		return err
	}
	v, err := m.Tx.Get(queueKey(c.Queue))
	if err != nil {
		return err
	}
	if c.Found == nil || v == nil {
		return m.Tx.Delete(troubleKey(c.Queue))
	}
	t, ok, err := Reader{R: m.Tx}.Trouble(c.Queue)
	if err != nil && !undecodable(err) { // a damaged one is made anew
		return err
	}
	if !ok || c.Anew {
		t = Trouble{Since: m.Now}
	}
	t.Found = *c.Found
	t.Found.Reply.Text, t.Found.Remote = clip(t.Found.Reply.Text), clip(t.Found.Remote)
	m.effect(EffectOwed, c.Queue, CauseNone)
	return m.Tx.Set(troubleKey(c.Queue), kv.Encode(t))
}

// Tell queues the letter that tells people of troubles, and notes that they were told, so
// that they get one. It has no Settles. The room of those who get it is not asked for.
type Tell struct {
	Of     []QueueName `cbor:"1,keyasint"`
	Letter Enqueue     `cbor:"2,keyasint"` // without Targets: there is nobody to tell
}

// MaxTold bounds the queues of one Tell.
const MaxTold = 500

// Apply does it. Of troubles that are over, or were told already, nobody hears: mail.NotFound.
func (c Tell) Apply(m *Moves, body []byte) (Enqueued, error) {
	if len(c.Of) == 0 || len(c.Of) > MaxTold || c.Letter.Settles != nil {
		return Enqueued{}, invalid("a notification covers %d queues; it must cover 1 to %d, and cannot settle a pending DSN", len(c.Of), MaxTold)
	}
	fresh := 0
	for _, name := range c.Of {
		t, ok, err := Reader{R: m.Tx}.Trouble(name)
		if err != nil {
			return Enqueued{}, err
		}
		if !ok || t.Told != 0 {
			continue
		}
		fresh++
		t.Told = m.Now
		if err := m.Tx.Set(troubleKey(name), kv.Encode(t)); err != nil {
			return Enqueued{}, err
		}
	}
	if fresh == 0 {
		return Enqueued{}, &mail.Error{Op: "spool", Kind: mail.NotFound, Err: fmt.Errorf("the delivery problem of queue %s is resolved or already reported", c.Of[0])}
	}
	return m.EnqueueNotice(c.Letter, body)
}

// Trouble implements reading.
func (r Reader) Trouble(q QueueName) (Trouble, bool, error) {
	v, err := r.R.Get(troubleKey(q))
	if err != nil || v == nil {
		return Trouble{Queue: q}, false, err
	}
	t, err := decodeTrouble(q, v)
	return t, err == nil, err
}

// Troubles implements reading.
func (r Reader) Troubles(err *error) iter.Seq[Trouble] {
	return func(yield func(Trouble) bool) {
		lower, upper := prefixRange([]byte(troublePrefix))
		for k, v := range r.R.Scan(lower, upper, err) {
			if t, derr := decodeTrouble(QueueName(k[len(troublePrefix):]), v); derr == nil && !yield(t) {
				return
			}
		}
	}
}

func decodeTrouble(q QueueName, v []byte) (Trouble, error) {
	t := Trouble{Queue: q}
	if err := kv.Decode(v, &t); err != nil {
		return Trouble{Queue: q}, brokenRow(fmt.Sprintf("the delivery problem record of queue %s", q), err)
	}
	return t, nil
}
