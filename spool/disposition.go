package spool

import "bsmtpd/mail"

// DispositionKind is what can become of recipients of a message.
type DispositionKind uint8

// What can become of them.
const (
	DispositionDelivered DispositionKind = iota // delivered
	DispositionBounced                          // returned to the sender, or given up where he wants no word
	DispositionRemoved                          // removed, and kept for a while
	DispositionRequeued                         // brought back into the queue
	DispositionReleased                         // released from the quarantine
	DispositionExpired                          // its time in the quarantine was over
	DispositionPurged                           // removed, and not kept any longer
	DispositionFetched                          // its customer has come and got it
	DispositionDeleted                          // he has thrown it away
)

// Disposition is what became of some of a message's recipients in one queue.
type Disposition struct {
	Item        Item
	Owner       mail.Login // whose mail it is: his queue's, or who sends it; empty: nobody's
	Kind        DispositionKind
	To          []mail.Address
	By          string        // the other server, or who did it; empty: we did
	Reason      string        // of that server, or the reason
	LastFailure FailedAttempt // what kept them until they were delivered

	Arrived mail.Time // when the message arrived
}

// FailedAttempt is the last attempt at a message that failed before it was delivered. The zero value: there was none.
type FailedAttempt struct {
	At     mail.Time
	Reason string // the server's, or the network's
}

// lastFailedAttempt looks for it in a queue whose session still goes on; tried is when the attempt before began. One that began
// before the message came did not fail for it.
func lastFailedAttempt(q *Queue, msg *Message, prevAttempt mail.Time) FailedAttempt {
	if prevAttempt < msg.Arrived {
		return FailedAttempt{}
	}
	if q.LastOutcome.isFailure() {
		return FailedAttempt{prevAttempt, q.LastReason}
	}
	for i := range msg.To {
		if msg.To[i].LastReply.Code != 0 {
			return FailedAttempt{prevAttempt, msg.To[i].LastReply.String()}
		}
	}
	return FailedAttempt{}
}

// reportDisposition tells Moves.Pass about a message of which it wants to know.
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

// reportSettled tells of those that a session is done with, together where the same was said.
func reportSettled(txn *Txn, msg *Message, settled []RecipientResult, remote string, lastFailure FailedAttempt) error {
	if !msg.Tracked || txn.OnDisposition == nil {
		return nil
	}
	for len(settled) > 0 {
		first := settled[0]
		d := Disposition{Item: Item{Queue: msg.Queue, ID: msg.ID}, Owner: msg.owner(), By: remote, Reason: first.Reply.String(), Arrived: msg.Arrived}
		if first.Status == Failed {
			d.Kind = DispositionBounced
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
