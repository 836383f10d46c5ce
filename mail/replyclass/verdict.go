// Package replyclass says what a refusal for good is about: one message, one recipient, or
// everything that a server is sent.
//
// Whoever sets up a mail server by halves answers 5xx to everything, and a provider who
// believed that would return all that waits. So the words count as much as the code: see
// signs.go for what they tell, and testdata/replies.txt for what real servers say.
package replyclass

import "bsmtpd/mail"

// Stage is how far a connection had come.
type Stage uint8

// The stages.
const (
	Connect Stage = iota // the greeting
	Hello                // EHLO or HELO
	StartTLS
	Mail
	Rcpt
	Data  // before the text
	Final // after it
)

// About is what a refusal is about; numbers are stored, never change them.
type About uint8

// What a refusal can be about. From Login on it is not the mail.
const (
	Unclear   About = 0
	Message   About = 1 // its size, content or sender
	Recipient About = 2 // there is none of that name, or his mailbox is full

	Login      About = 10 // the server wants one from us
	Encryption About = 11 // it wants TLS first
	Name       About = 12 // it does not like the name by which we greet
	Address    About = 13 // it does not take mail from our address
	Relay      About = 14 // it does not know the domain as one of its own
	Forwarding About = 15 // it holds us for a forger: SPF and DMARC know the sender's servers only
	System     About = 16 // it is out of order, full, or takes no mail at all
	Everybody  About = 17 // it takes nothing, and does not say why
)

var names = map[About]string{Unclear: "unclear", Message: "message", Recipient: "recipient", Login: "login", Encryption: "encryption", Name: "name",
	Address: "address", Relay: "relay", Forwarding: "forwarding", System: "system", Everybody: "everybody"}

// String is the name in logs and JSON.
func (a About) String() string { return names[a] }

// OfMail reports a refusal of one message or recipient, which others may escape.
func (a About) OfMail() bool { return a == Message || a == Recipient }

// Decision is what to do with the mail that was refused.
type Decision uint8

// The decisions.
const (
	Keep   Decision = iota // try again, like with a server that is down
	Return                 // give it up and tell the sender
	Ask                    // in doubt: the server has taken nothing that speaks for it; the caller decides
)

// String is the decision's name in tables.
func (d Decision) String() string { return [...]string{"keep", "return", "ask"}[d] }

// Refusal is a permanent reply, with all that the verdict depends on.
type Refusal struct {
	Stage Stage
	Reply mail.Reply
	Taken bool // the server has taken something of the same queue in this session
}

// Judge says what a refusal is about, and what is to be done. Of a server that has taken
// nothing even "no such user" is in doubt: the route may lead to a stranger.
func (r Refusal) Judge() (About, Decision) {
	about := r.about()
	switch {
	case r.Stage < Mail:
		if about < Login {
			about = Everybody
		}
		return about, Keep
	case about == Message:
		return about, Return
	case about < Login && r.Taken:
		return about, Return
	case about < Login:
		return about, Ask
	}
	return about, Keep
}

// about reads the words first, then the codes.
func (r Refusal) about() About {
	words := plain(r.Reply)
	for i := range signs {
		if signs[i].in(r.Stage, r.Reply.Code, words) {
			return signs[i].about
		}
	}
	if c := r.Reply.Code; r.Stage == Rcpt && (c == 550 || c == 551 || c == 553) && r.Reply.Status[1] != 7 {
		return Recipient
	}
	return Unclear
}
