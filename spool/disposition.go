package spool

import (
	"slices"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
)

// DispositionKind classifies what happened to recipients of a message.
type DispositionKind uint8

// The kinds of disposition.
const (
	DispositionDelivered   DispositionKind = iota // delivered by SMTP
	DispositionBounced                            // failed permanently, with or without a DSN
	DispositionRemoved                            // moved to the trash
	DispositionRequeued                           // restored from the trash
	DispositionReleased                           // released from the quarantine
	DispositionExpired                            // expired from the quarantine
	DispositionPurged                             // permanently deleted from the trash
	DispositionFetched                            // fetched by the customer
	DispositionDeleted                            // deleted by the customer
	DispositionUnconfirmed                        // sent in full, but the final reply was lost; the recipients stay queued
)

// UnconfirmedVersion is the protocol version that introduced Result.Unconfirmed.
const UnconfirmedVersion = 26

// Disposition describes what happened to some recipients of a message in one queue.
type Disposition struct {
	Item        Item
	Owner       mail.Login // see OwnerOf
	Kind        DispositionKind
	To          []mail.Address
	By          string        // the remote server or the acting user; empty for an automatic action
	Reason      string        // the remote server's reply, or the reason for the action
	LastFailure FailedAttempt // for delivered mail, the last failure that delayed it
	Fault       fault.Info    // describes the Reason of a bounce

	// IsWithheld means that a DispositionBounced caused no DSN, because the sender is forged.
	IsWithheld bool

	// These are the facts that Reason states, if any.
	FromFolder  string  // the folder from which the message was deleted
	ToFolder    string  // the folder to which it was moved
	ForwardedAs mail.ID // the new message, if the released one was forwarded
	Quote       string  // with IsWithheld or ForwardedAs: the reply or the user's reason alone

	Arrived mail.Time // when the message arrived
}

// FailedAttempt is the last failed delivery attempt before a message was delivered. The zero value means that no
// attempt failed.
type FailedAttempt struct {
	At     mail.Time
	Reason string     // the server's reply or the network error
	Fault  fault.Info // describes Reason
}

// failedAttempt returns the last reply for r as an attempt at the given time.
func (r *Recipient) failedAttempt(at mail.Time) FailedAttempt {
	return FailedAttempt{at, r.LastReply.String(), r.StoredFault()}
}

// lastFailedAttempt returns the last failed attempt for msg. It must be called while q's current session is still
// running. prevAttempt is when the previous attempt began; an attempt that began before msg arrived does not count.
func (txn *Txn) lastFailedAttempt(q *Queue, msg *Message, prevAttempt mail.Time) FailedAttempt {
	if prevAttempt < msg.Arrived {
		return FailedAttempt{}
	}
	if q.LastOutcome.IsFailure() && q.Name.IsOutbound() {
		return txn.delay(q, msg, prevAttempt)
	}
	if q.LastOutcome.IsFailure() {
		return FailedAttempt{prevAttempt, q.LastReason, q.LastFault}
	}
	for i := range msg.To {
		if msg.To[i].LastReply.Code != 0 {
			return msg.To[i].failedAttempt(prevAttempt)
		}
	}
	if cutOff := msg.interruption(prevAttempt); cutOff.Reason != "" && txn.Since(BoundsVersion) {
		return cutOff
	}
	return FailedAttempt{}
}

// reportDisposition calls Txn.OnDisposition for the given recipients, if the message is tracked.
func (txn *Txn) reportDisposition(msg *Message, kind DispositionKind, to []Recipient, by, reason string) error {
	return txn.report(msg, to, Disposition{Kind: kind, By: by, Reason: reason})
}

// report completes d from a message and its recipients, and calls Txn.OnDisposition if the message is tracked.
func (txn *Txn) report(msg *Message, to []Recipient, d Disposition) error {
	if !msg.Tracked || txn.OnDisposition == nil || len(to) == 0 {
		return nil
	}
	d.Item = Item{Queue: msg.Queue, ID: msg.ID}
	d.Owner = msg.ownerFor(to)
	d.Arrived = msg.Arrived
	d.To = make([]mail.Address, len(to))
	for i := range to {
		d.To[i] = to[i].Address
	}
	return txn.OnDisposition(d)
}

// reportUnconfirmed calls Txn.OnDisposition for res.Unconfirmed. It gives no reason, because the error of a connection
// can quote the reply to another sender's message.
func (txn *Txn) reportUnconfirmed(msg *Message, res *Result) error {
	var to []Recipient
	for _, r := range msg.To {
		if slices.Contains(res.Unconfirmed, r.Address) {
			to = append(to, r)
		}
	}
	return txn.reportDisposition(msg, DispositionUnconfirmed, to, res.Remote, "")
}

// reportSettled calls Txn.OnDisposition for delivered and failed recipients. Consecutive recipients with the same
// status and reply are reported together.
func reportSettled(txn *Txn, msg *Message, owner mail.Login, settled []RecipientResult, remote string, lastFailure FailedAttempt) error {
	if !msg.Tracked || txn.OnDisposition == nil {
		return nil
	}
	for len(settled) > 0 {
		first := settled[0]
		d := Disposition{Item: Item{Queue: msg.Queue, ID: msg.ID}, Owner: owner, By: remote, Reason: first.Reply.String(), Arrived: msg.Arrived}
		if first.Status == Failed {
			d.Kind = DispositionBounced
			d.IsWithheld = txn.withholdsBounce(msg)
			d.Fault = fault.OfReply(first.Fault, first.Reply)
			d.Quote = d.Reason
			d.Reason = rejectionNote(d.IsWithheld) + d.Reason
		} else {
			d.LastFailure = lastFailure
		}
		n := 0
		for n < len(settled) && settled[n].Status == first.Status && settled[n].Reply == first.Reply {
			d.To = append(d.To, settled[n].Address)
			n++
		}
		if err := txn.OnDisposition(d); err != nil {
			return err
		}
		settled = settled[n:]
	}
	return nil
}

// Owner returns the account or user mailbox whose mail the message is, or "" if there is none; see OwnerOf.
func (m *Message) Owner() mail.Login { return m.ownerFor(m.To) }

// ownerFor is Owner for recipients that may already have been removed from the message.
func (m *Message) ownerFor(to []Recipient) mail.Login {
	if len(to) == 0 {
		return OwnerOf(m.Queue, m.Sender, nil)
	}
	return OwnerOf(m.Queue, m.Sender, to[0].Forwarding)
}

// OwnerOf returns the login whose mail a copy is, and whose history records it: the owner of its queue, or else of the
// forward that produced it, or else its sender. It returns "" for the server's own outbound mail. f describes any of the
// recipients, because outbound recipients share a copy only if they have passed the same forwards.
func OwnerOf(q QueueName, sender *Sender, f *mail.Forwarding) mail.Login {
	if login := q.Login(); login != "" || sender == nil {
		return login
	}
	if f != nil {
		return f.Login
	}
	return sender.Login
}
