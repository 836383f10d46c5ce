package spool

import (
	"errors"

	"bsmtpd/mail"
)

// RescanVersion is the protocol version that introduced ChangeVerdict, Message.Rescan and Hold.Virus.
const RescanVersion = 25

// Rescan holds what has changed the filter's verdict on a message in a push queue since it arrived.
type Rescan struct {
	// PrependHeaders and SkipBytes replace those of the message when it is pushed, and tag it as spam. POP3 and IMAP
	// ignore them, because a message that a client has seen must not change (RFC 3501 section 2.3.1.1).
	PrependHeaders string `cbor:"1,keyasint,omitempty"`
	SkipBytes      int64  `cbor:"2,keyasint,omitempty"`

	IsReleased    bool   `cbor:"3,keyasint,omitempty"` // a recipient was released from quarantine, so it is never tagged
	ReleasedVirus string `cbor:"4,keyasint,omitempty"` // the virus for which it was held until an operator released it
}

// Rescanned returns m.Rescan, or the zero Rescan if there is none.
func (m *Message) Rescanned() Rescan {
	if m.Rescan == nil {
		return Rescan{}
	}
	return *m.Rescan
}

func (m *Message) setRescan(r Rescan) {
	m.Rescan = nil
	if r != (Rescan{}) {
		m.Rescan = &r
	}
}

// UsesRescan reports whether the record of m needs RescanVersion.
func (m *Message) UsesRescan() bool { return m.Rescan != nil || m.Hold.IsForVirus() }

// IsTaggedByRescan reports whether the message was found to be spam after it arrived.
func (m *Message) IsTaggedByRescan() bool { return m.Rescan != nil && m.Rescan.PrependHeaders != "" }

// AsPushed returns the message as the customer's server receives it, with the tag of a rescan if it has one. The result
// must not be stored in place of m.
func (m *Message) AsPushed() Message {
	out := *m
	if m.IsTaggedByRescan() {
		out.PrependHeaders = m.Rescan.PrependHeaders
		out.SkipBytes = m.Rescan.SkipBytes
		out.Size = m.BodySize() + int64(len(out.PrependHeaders)) - out.SkipBytes
	}
	return out
}

// IsForVirus reports whether h, which may be nil, holds a message that contains a virus. Only an operator may release it.
func (h *Hold) IsForVirus() bool { return h != nil && h.Virus != "" }

// Outranks reports whether h replaces other when two copies of a message are joined. Either may be nil.
func (h *Hold) Outranks(other *Hold) bool {
	if other == nil {
		return h != nil
	}
	return h.IsForVirus() && !other.IsForVirus()
}

// replaceHold sets the hold of a message. The new hold inherits the virus of the old one.
func (m *Message) replaceHold(h Hold) {
	if m.Hold.IsForVirus() {
		h.Virus = m.Hold.Virus
	}
	m.Hold = &h
}

// liftHold removes the hold of a message, and ensures that neither a rescan nor a spam run holds it again.
func (m *Message) liftHold() {
	if m.Hold.IsForVirus() {
		r := m.Rescanned()
		r.ReleasedVirus = m.Hold.Virus
		m.setRescan(r)
	}
	m.Hold = nil
	m.Spam = nil
}

// RescanVerdict is a verdict that differs from a queued message's current one. The values are stored and must not change.
type RescanVerdict uint8

// The results of a rescan.
const (
	Unchanged    RescanVerdict = 0
	FoundSpam    RescanVerdict = 1 // tag the message when it is pushed
	FoundNotSpam RescanVerdict = 2 // remove the tag of an earlier rescan
	FoundVirus   RescanVerdict = 3 // hold the message
	FoundClean   RescanVerdict = 4 // a message that is held for a virus has none; only reported, never applied
)

// RescanActor is the Hold.By of a message that a rescan has put on hold for a virus.
const RescanActor = "virus scanner"

// ChangeVerdict applies the result of a rescan to a message in a push queue.
type ChangeVerdict struct {
	Item    Item          `cbor:"1,keyasint"`
	Verdict RescanVerdict `cbor:"2,keyasint"`
	Virus   string        `cbor:"3,keyasint,omitempty"` // with FoundVirus: its name
	Score   int64         `cbor:"4,keyasint,omitempty"` // otherwise: the new spam score, in hundredths
	Reason  string        `cbor:"5,keyasint,omitempty"` // the signals of that score

	PrependHeaders string `cbor:"6,keyasint,omitempty"` // with FoundSpam: as in Rescan
	SkipBytes      int64  `cbor:"7,keyasint,omitempty"`
}

// Apply changes the message and returns it. It fails with mail.Conflict while a POP3 client or an account move uses
// the queue. It fails with mail.NotFound if the message has left the queue or needs no change, so the command can be
// repeated. So does a verdict about spam if the message or its queue is on hold.
//
// A virus is added to the message's hold. It gets a hold of its own if mayReplace is true for the present one, which it
// must be for nil and for any hold that ends without an operator.
//
// During a delivery session, a verdict about spam fails with mail.Conflict too. A virus is recalled from the session,
// which continues with all other mail. The message is then returned unchanged, and the command must be repeated.
func (c ChangeVerdict) Apply(txn *Txn, mayReplace func(*Hold) bool) (Message, error) {
	if !c.Item.Queue.IsAccount() {
		return Message{}, invalidf("only mail for a customer's server is rescanned, not mail in %s", c.Item.Queue)
	}
	msg, ok, err := Reader{R: txn.Tx}.Message(c.Item.Queue, c.Item.ID)
	if err != nil {
		return msg, err
	}
	if !ok {
		return msg, mail.Fail(mail.NotFound, "the message has left the queue")
	}
	if err := c.validate(&msg); err != nil {
		return msg, err
	}
	q, err := txn.loadQueue(msg.Queue)
	if err != nil {
		return msg, err
	}
	isHeld := msg.Hold != nil || q.isHeld(txn.Now)
	if isHeld && c.Verdict != FoundVirus {
		return msg, mail.Fail(mail.NotFound, "the message is on hold")
	}
	if !c.changes(&msg) {
		return msg, mail.Fail(mail.NotFound, "the verdict does not change the message")
	}
	if err := txn.checkNotLeased(q.Name); err != nil {
		return msg, err
	}
	if c.Verdict == FoundVirus {
		return c.hold(txn, msg, mayReplace)
	}
	if q.isClaimed(txn.Now) {
		return msg, errQueueInUse()
	}
	r := msg.Rescanned()
	r.PrependHeaders = c.PrependHeaders
	r.SkipBytes = c.SkipBytes
	msg.setRescan(r)
	return msg, txn.putMessage(&msg)
}

// hold holds a message for its virus, unless it may be in transit.
func (c *ChangeVerdict) hold(txn *Txn, msg Message, mayReplace func(*Hold) bool) (Message, error) {
	virus := truncateText(c.Virus)
	if mayReplace(msg.Hold) {
		result, err := Act{Action: ActHold, Items: []Item{c.Item}, By: RescanActor, Reason: "virus " + virus}.Apply(txn)
		if err != nil || result.Done == 0 {
			return msg, err
		}
		if msg, _, err = (Reader{R: txn.Tx}).Message(msg.Queue, msg.ID); err != nil {
			return msg, err
		}
	}
	msg.Hold.Virus = virus
	msg.Hold.Until = 0
	return msg, txn.putMessage(&msg)
}

func (c *ChangeVerdict) validate(msg *Message) error {
	isKnown := c.Verdict >= FoundSpam && c.Verdict <= FoundVirus
	hasWrongTag := (c.Verdict == FoundSpam) != (c.PrependHeaders != "")
	hasWrongVirus := (c.Verdict == FoundVirus) != (c.Virus != "")
	if !isKnown || hasWrongTag || hasWrongVirus {
		return invalidf("the rescan verdict %d is unknown, or its details do not match it", c.Verdict)
	}
	return (&Copy{PrependHeaders: c.PrependHeaders, SkipBytes: c.SkipBytes}).validate(msg.BodySize())
}

func (c *ChangeVerdict) changes(msg *Message) bool {
	switch c.Verdict {
	case FoundSpam:
		return !msg.IsTaggedByRescan() && !msg.Rescanned().IsReleased
	case FoundNotSpam:
		return msg.IsTaggedByRescan()
	}
	return !msg.Hold.IsForVirus() && msg.Rescanned().ReleasedVirus != truncateText(c.Virus)
}

// ErrInTransit is the cause of a ChangeVerdict that has failed because the queue is in use.
var ErrInTransit = errors.New("the queue is being delivered, fetched or moved, so the message may be in transit; try again")

func errQueueInUse() error { return &mail.Error{Kind: mail.Conflict, Err: ErrInTransit} }

// checkNotLeased returns mail.Conflict while a client or an account move has leased a queue.
func (txn *Txn) checkNotLeased(name QueueName) error {
	if txn.LeasedUntil == nil {
		return nil
	}
	leasedUntil, err := txn.LeasedUntil(name)
	if err == nil && leasedUntil > txn.Now {
		return errQueueInUse()
	}
	return err
}

// Locks reports whether the whole queue is on hold, and whether a delivery session has claimed it.
func (q *Queue) Locks(now mail.Time) (isHeld, isClaimed bool) { return q.isHeld(now), q.isClaimed(now) }
