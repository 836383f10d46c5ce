package spool

import "bsmtpd/mail"

// Passed is what can become of recipients of a message.
type Passed uint8

// What can become of them.
const (
	PassedOn        Passed = iota // delivered
	PassedBack                    // returned to the sender, or given up where he wants no word
	PassedOut                     // removed, and kept for a while
	PassedIn                      // brought back into the queue
	PassedFree                    // released from the quarantine
	PassedAway                    // its time in the quarantine was over
	PassedForGood                 // removed, and not kept any longer
	PassedCollected               // its customer has come and got it
	PassedDeleted                 // he has thrown it away
)

// Passage is what became of some of a message's recipients in one queue.
type Passage struct {
	Item  Item
	Of    mail.Login // whose mail it is: his queue's, or who sends it; empty: nobody's
	What  Passed
	To    []mail.Address
	By    string // the other server, or who did it; empty: we did
	Words string // of that server, or the reason
	Late  Late   // what kept them until they were delivered

	Arrived mail.Time // when the message arrived
}

// Late is the last attempt at a message that failed before it was delivered. The zero value: there was none.
type Late struct {
	At    mail.Time
	Words string // the server's, or the network's
}

// lateness looks for it in a queue whose session still goes on; tried is when the attempt before began. One that began
// before the message came did not fail for it.
func lateness(q *Queue, msg *Message, tried mail.Time) Late {
	if tried < msg.Arrived {
		return Late{}
	}
	if q.LastOutcome.failed() {
		return Late{tried, q.LastWords}
	}
	for i := range msg.To {
		if msg.To[i].Last.Code != 0 {
			return Late{tried, msg.To[i].Last.String()}
		}
	}
	return Late{}
}

// pass tells Moves.Pass about a message of which it wants to know.
func (m *Moves) pass(msg *Message, what Passed, to []Recipient, by, words string) error {
	if !msg.Noted || m.Pass == nil || len(to) == 0 {
		return nil
	}
	p := Passage{Item: Item{Queue: msg.Queue, ID: msg.ID}, Of: msg.owner(), What: what, To: make([]mail.Address, len(to)), By: by, Words: words, Arrived: msg.Arrived}
	for i := range to {
		p.To[i] = to[i].Address
	}
	return m.Pass(p)
}

// passSettled tells of those that a session is done with, together where the same was said.
func passSettled(m *Moves, msg *Message, settled []RecipientResult, remote string, before Late) error {
	if !msg.Noted || m.Pass == nil {
		return nil
	}
	for len(settled) > 0 {
		first := settled[0]
		p := Passage{Item: Item{Queue: msg.Queue, ID: msg.ID}, Of: msg.owner(), By: remote, Words: first.Reply.String(), Arrived: msg.Arrived}
		if first.Fate == Failed {
			p.What = PassedBack
		} else {
			p.Late = before
		}
		n := 0
		for n < len(settled) && settled[n].Fate == first.Fate && settled[n].Reply == first.Reply {
			p.To = append(p.To, settled[n].Address)
			n++
		}
		if err := m.Pass(p); err != nil {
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
