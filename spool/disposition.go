package spool

import "bsmtpd/mail"

// DispositionKind classifies what happened to recipients of a message.
type DispositionKind uint8

// The kinds of disposition.
const (
	DispositionDelivered DispositionKind = iota // delivered by SMTP
	DispositionBounced                          // failed permanently, with or without a DSN
	DispositionRemoved                          // moved to the trash
	DispositionRequeued                         // restored from the trash
	DispositionReleased                         // released from the quarantine
	DispositionExpired                          // expired from the quarantine
	DispositionPurged                           // permanently deleted from the trash
	DispositionFetched                          // fetched by the customer
	DispositionDeleted                          // deleted by the customer
)

// Disposition describes what happened to some recipients of a message in one queue.
type Disposition struct {
	Item        Item
	Owner       mail.Login // the account that owns the queue or sent the message; empty if there is none
	Kind        DispositionKind
	To          []mail.Address
	By          string        // the remote server or the acting user; empty for an automatic action
	Reason      string        // the remote server's reply, or the reason for the action
	LastFailure FailedAttempt // for delivered mail, the last failure that delayed it

	Arrived mail.Time // when the message arrived
}

// FailedAttempt is the last failed delivery attempt before a message was delivered. The zero value means that no
// attempt failed.
type FailedAttempt struct {
	At     mail.Time
	Reason string // the server's reply or the network error
}

// lastFailedAttempt returns the last failed attempt for msg. It must be called while q's current session is still
// running. prevAttempt is when the previous attempt began; an attempt that began before msg arrived does not count.
func lastFailedAttempt(q *Queue, msg *Message, prevAttempt mail.Time) FailedAttempt {
	if prevAttempt < msg.Arrived {
		return FailedAttempt{}
	}
	if q.LastOutcome.IsFailure() {
		return FailedAttempt{prevAttempt, q.LastReason}
	}
	for i := range msg.To {
		if msg.To[i].LastReply.Code != 0 {
			return FailedAttempt{prevAttempt, msg.To[i].LastReply.String()}
		}
	}
	return FailedAttempt{}
}

// reportDisposition calls Txn.OnDisposition for the given recipients, if the message is tracked.
func (txn *Txn) reportDisposition(msg *Message, kind DispositionKind, to []Recipient, by, reason string) error {
	if !msg.Tracked || txn.OnDisposition == nil || len(to) == 0 {
		return nil
	}
	d := Disposition{Item: Item{Queue: msg.Queue, ID: msg.ID}, Owner: msg.owner(), Kind: kind, To: make([]mail.Address, len(to)), By: by, Reason: reason, Arrived: msg.Arrived}
	for i := range to {
		d.To[i] = to[i].Address
	}
	return txn.OnDisposition(d)
}

// reportSettled calls Txn.OnDisposition for delivered and failed recipients. Consecutive recipients with the same
// status and reply are reported together.
func reportSettled(txn *Txn, msg *Message, settled []RecipientResult, remote string, lastFailure FailedAttempt) error {
	if !msg.Tracked || txn.OnDisposition == nil {
		return nil
	}
	for len(settled) > 0 {
		first := settled[0]
		d := Disposition{Item: Item{Queue: msg.Queue, ID: msg.ID}, Owner: msg.owner(), By: remote, Reason: first.Reply.String(), Arrived: msg.Arrived}
		if first.Status == Failed {
			d.Kind = DispositionBounced
			d.Reason = txn.rejectionNote(msg) + d.Reason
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

func (m *Message) owner() mail.Login {
	if login := m.Queue.Login(); login != "" || m.Sender == nil {
		return login
	}
	return m.Sender.Login
}
