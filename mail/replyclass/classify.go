// Package replyclass says what a refusal for good is about: one message, one recipient, or
// everything that a server is sent.
//
// Whoever sets up a mail server by halves answers 5xx to everything, and a provider who
// believed that would return all that waits. So the words count as much as the code: see
// patterns.go for what they tell, and testdata/replies.txt for what real servers say.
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
	Data      // before the text
	EndOfData // after it
)

// Class is what a refusal is about; numbers are stored, never change them.
type Class uint8

// What a refusal can be about. From Login on it is not the mail.
const (
	Unknown   Class = 0
	Message   Class = 1 // its size, content or sender
	Recipient Class = 2 // there is none of that name, or his mailbox is full

	AuthRequired Class = 10 // the server wants one from us
	TLSRequired  Class = 11 // it wants TLS first
	HeloName     Class = 12 // it does not like the name by which we greet
	SourceIP     Class = 13 // it does not take mail from our address
	RelayDenied  Class = 14 // it does not know the domain as one of its own
	SenderAuth   Class = 15 // it holds us for a forger: SPF and DMARC know the sender's servers only
	System       Class = 16 // it is out of order, full, or takes no mail at all
	AllMail      Class = 17 // it takes nothing, and does not say why
)

var classNames = map[Class]string{Unknown: "unclear", Message: "message", Recipient: "recipient", AuthRequired: "login", TLSRequired: "encryption", HeloName: "name",
	SourceIP: "address", RelayDenied: "relay", SenderAuth: "forwarding", System: "system", AllMail: "everybody"}

// String is the name in logs and JSON.
func (c Class) String() string { return classNames[c] }

// IsPerMessage reports a refusal of one message or recipient, which others may escape.
func (c Class) IsPerMessage() bool { return c == Message || c == Recipient }

// Decision is what to do with the mail that was refused.
type Decision uint8

// The decisions.
const (
	Defer     Decision = iota // try again, like with a server that is down
	Bounce                    // give it up and tell the sender
	Undecided                 // in doubt: the server has taken nothing that speaks for it; the caller decides
)

// String is the decision's name in tables.
func (d Decision) String() string { return [...]string{"keep", "return", "ask"}[d] }

// Rejection is a permanent reply, with all that the verdict depends on.
type Rejection struct {
	Stage          Stage
	Reply          mail.Reply
	AcceptedOthers bool // the server has taken something of the same queue in this session
}

// Classify says what a refusal is about, and what is to be done. Of a server that has taken
// nothing even "no such user" is in doubt: the route may lead to a stranger.
func (r Rejection) Classify() (Class, Decision) {
	class := r.class()
	switch {
	case r.Stage < Mail:
		if class < AuthRequired {
			class = AllMail
		}
		return class, Defer
	case class == Message:
		return class, Bounce
	case class < AuthRequired && r.AcceptedOthers:
		return class, Bounce
	case class < AuthRequired:
		return class, Undecided
	}
	return class, Defer
}

// class reads the words first, then the codes.
func (r Rejection) class() Class {
	text := normalize(r.Reply)
	for i := range patterns {
		if patterns[i].matches(r.Stage, r.Reply.Code, text) {
			return patterns[i].class
		}
	}
	if c := r.Reply.Code; r.Stage == Rcpt && (c == 550 || c == 551 || c == 553) && r.Reply.Status[1] != 7 {
		return Recipient
	}
	return Unknown
}
