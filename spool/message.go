package spool

import (
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// Bounds of what one message may be. smtpd refuses more with 452 or 552; the
// spool answers mail.Invalid.
const (
	MaxRecipients     = 1000
	ChunkBytes        = body.ChunkBytes // of a body in one row and one command
	MaxReplyTextBytes = 1024            // of another server's words that are kept
	MaxBodyBytes      = body.MaxBytes
)

// BodyID names a stored body.
type BodyID = body.ID

// Message is the row of one message in one queue. A message for several queues
// has a row in each, all with the same ID and body.
type Message struct {
	ID    mail.ID   `cbor:"-"`
	Queue QueueName `cbor:"-"`

	From     mail.Address `cbor:"1,keyasint,omitempty"`
	To       []Recipient  `cbor:"2,keyasint"` // those not settled yet
	Return   mail.Return  `cbor:"3,keyasint,omitempty"`
	EnvID    string       `cbor:"4,keyasint,omitempty"`
	UTF8     bool         `cbor:"5,keyasint,omitempty"`
	EightBit bool         `cbor:"6,keyasint,omitempty"`
	Size     int64        `cbor:"7,keyasint"` // bytes: Fields, and the body without what Skip leaves out
	Arrived  mail.Time    `cbor:"8,keyasint"`
	Body     BodyID       `cbor:"9,keyasint"`
	RetryAt  mail.Time    `cbor:"10,keyasint,omitempty"` // not before, unless the cause is urgent
	Attempts int          `cbor:"11,keyasint,omitempty"`
	Hold     *Hold        `cbor:"12,keyasint,omitempty"`
	Expires  mail.Time    `cbor:"13,keyasint,omitempty"` // 0: never (B2)

	// What is another for this queue, though all that have the message share its body:
	// header fields, each with its CRLF, that stand before it, and how many bytes of its
	// beginning are left out, for Fields has them otherwise.
	PrependHeaders string `cbor:"14,keyasint,omitempty"`
	SkipBytes      int64  `cbor:"15,keyasint,omitempty"`
	Tracked        bool   `cbor:"16,keyasint,omitempty"` // Moves.Pass is told what becomes of it

	Sender *Sender `cbor:"17,keyasint,omitempty"` // nil: it is sent on nobody's behalf

	TLS mail.TLS `cbor:"21,keyasint,omitempty"` // of mail to the world

	DelayWarned bool `cbor:"22,keyasint,omitempty"` // its sender was told that it is late
}

// Sender is the customer on whose behalf a message goes to the world.
type Sender struct {
	Login     mail.Login `cbor:"1,keyasint"`
	Server    string     `cbor:"2,keyasint,omitempty"` // of his, that has sent it: see relay.Client
	Forwarded bool       `cbor:"3,keyasint,omitempty"` // it came to an address of his, and is passed on to another
}

// BodySize is how many bytes the message's body has.
func (m *Message) BodySize() int64 { return m.Size - int64(len(m.PrependHeaders)) + m.SkipBytes }

// Recipient is one recipient that is still to be reached.
type Recipient struct {
	Address   mail.Address `cbor:"1,keyasint"`
	Original  string       `cbor:"2,keyasint,omitempty"`
	Notify    mail.Notify  `cbor:"3,keyasint,omitempty"`
	LastReply mail.Reply   `cbor:"4,keyasint,omitempty"` // what was last said about it

	UnknownSince mail.Time `cbor:"5,keyasint,omitempty"` // when its grace period as an unknown user began; 0 if it has none
}

// Envelope is the message's envelope with the recipients that are left.
func (m *Message) Envelope() mail.Envelope {
	e := mail.Envelope{From: m.From, Return: m.Return, EnvID: m.EnvID, UTF8: m.UTF8, EightBit: m.EightBit}
	for _, r := range m.To {
		e.To = append(e.To, mail.Recipient{Address: r.Address, Original: r.Original, Notify: r.Notify})
	}
	return e
}

// Enqueue asks to keep one message. The body comes beside it: whole, or as a
// staged one.
type Enqueue struct {
	Envelope   mail.Envelope `cbor:"1,keyasint"` // its To is empty: the recipients stand in Targets
	Targets    []Target      `cbor:"2,keyasint"`
	Size       int64         `cbor:"3,keyasint"`           // of the body
	Staged     BodyID        `cbor:"4,keyasint,omitempty"` // the staged body; 0: the body is beside the command
	SettlesDSN *DSNKey       `cbor:"5,keyasint,omitempty"` // this is the notification for that owed bounce

	SharedBody BodyID `cbor:"-"` // of a message that is here; 0: the body comes with this one. The command that stores it finds out
}

// Target is the part of a message that goes to one queue.
type Target struct {
	Queue QueueName        `cbor:"1,keyasint"`
	To    []mail.Recipient `cbor:"2,keyasint"`
}

// EnqueueFiltered is an Enqueue of a message that the filter has looked at.
type EnqueueFiltered struct {
	Enqueue Enqueue `cbor:"1,keyasint"`
	Copies  []Copy  `cbor:"2,keyasint,omitempty"` // as Enqueue.Targets, or none
	Tracked bool    `cbor:"3,keyasint,omitempty"` // see Message
}

// Copy is what is another for each target, though all have one body.
type Copy struct {
	PrependHeaders string `cbor:"1,keyasint,omitempty"` // as in Message
	SkipBytes      int64  `cbor:"4,keyasint,omitempty"`

	// Of a quarantine: when the message leaves it for good, and how many bytes it may hold.
	Expires         mail.Time `cbor:"2,keyasint,omitempty"`
	QuarantineLimit int64     `cbor:"3,keyasint,omitempty"`

	// Of mail to the world. From is its sender where that is another than the message's.
	// Behind is whom From stands for, if it does not say so itself.
	From         mail.Address `cbor:"5,keyasint,omitempty"`
	Sender       *Sender      `cbor:"6,keyasint,omitempty"`
	TLS          mail.TLS     `cbor:"11,keyasint,omitempty"`
	OriginalFrom mail.Address `cbor:"7,keyasint,omitempty"`

	Hold *Hold `cbor:"-"` // it is held from the beginning: the command that stores it finds out
}

// MaxPrependBytes bounds the bytes of Copy.Fields.
const MaxPrependBytes = 64 << 10

// EnqueueResult says what became of an Enqueue. With ID 0 nothing was kept.
type EnqueueResult struct {
	ID       mail.ID        `cbor:"1,keyasint,omitempty"`
	Targets  []TargetResult `cbor:"2,keyasint"`           // as in the Enqueue
	Deferral *mail.Reply    `cbor:"3,keyasint,omitempty"` // why none was asked: its sender has to wait
}

// Refusal says why a target's part was not queued.
type Refusal uint8

// The refusals.
const (
	Accepted Refusal = iota
	OverQuota
	NoAccount          // the account has gone since RCPT
	OtherTargetRefused // there was room, in a quarantine: the message is refused as a whole
)

// TargetResult is what became of one target. Where another target was accepted,
// the recipients of a refused one are owed a bounce (B11).
type TargetResult struct {
	Refusal Refusal `cbor:"1,keyasint,omitempty"`
	Usage   int64   `cbor:"2,keyasint,omitempty"` // bytes the account held when it was refused
	Quota   int64   `cbor:"3,keyasint,omitempty"`
}

// Stage brings one chunk of a body ahead of its envelope. The chunk comes
// beside it.
type Stage struct {
	Body BodyID `cbor:"1,keyasint,omitempty"` // 0: the first chunk; the answer names the body
	N    int    `cbor:"2,keyasint"`           // the chunk's number, from 0
}

// StageResult names the body that a chunk belongs to.
type StageResult struct {
	Body BodyID `cbor:"1,keyasint"`
}
