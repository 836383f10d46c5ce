// Package replyclass classifies a permanent SMTP reply as concerning one message, one recipient, or all mail sent
// to the server. Rejection.Classify returns that Class and a Decision to defer or bounce.
//
// A half-configured mail server answers everything with 5xx, and trusting the code alone would bounce its whole
// queue. The reply text therefore matters as much as the code. See patterns.go for the rules and
// testdata/replies.txt for replies of real servers.
package replyclass

import "bsmtpd/mail"

// Stage is the point in an SMTP session at which a reply was received.
type Stage uint8

// The stages.
const (
	Connect Stage = iota // the greeting
	Hello                // EHLO or HELO
	StartTLS
	Mail
	Rcpt
	Data      // the DATA command
	EndOfData // the end of the message data
)

// Class is the cause of a rejection. The numeric values are stored and must not change.
type Class uint8

// The rejection classes. AuthRequired and higher concern the server or the session, not a particular message.
const (
	Unknown   Class = 0
	Message   Class = 1 // the message's size, content or sender
	Recipient Class = 2 // unknown user or full mailbox

	AuthRequired Class = 10 // the server requires authentication
	TLSRequired  Class = 11 // the server requires STARTTLS
	HeloName     Class = 12 // the server rejects the HELO name
	SourceIP     Class = 13 // the server rejects the source IP
	RelayDenied  Class = 14 // the server does not consider the domain local
	SenderAuth   Class = 15 // SPF or DMARC fails, because only the sender's own servers are authorized
	System       Class = 16 // the server is broken, full, or accepts no mail at all
	AllMail      Class = 17 // the server rejects everything without giving a reason
)

var classNames = map[Class]string{Unknown: "unclear", Message: "message", Recipient: "recipient", AuthRequired: "login", TLSRequired: "encryption", HeloName: "name",
	SourceIP: "address", RelayDenied: "relay", SenderAuth: "forwarding", System: "system", AllMail: "everybody"}

// String returns the name used for the class in logs and JSON.
func (c Class) String() string { return classNames[c] }

// IsPerMessage reports whether the rejection concerns one message or recipient, so that other mail may still be
// accepted.
func (c Class) IsPerMessage() bool { return c == Message || c == Recipient }

// Decision is the action to take for rejected mail.
type Decision uint8

// The decisions.
const (
	Defer     Decision = iota // retry later, as if the server were down
	Bounce                    // fail the mail and send a DSN
	Undecided                 // the server has accepted nothing, so it may be misconfigured; the caller decides
)

// String returns the name used for the decision in test tables.
func (d Decision) String() string { return [...]string{"keep", "return", "ask"}[d] }

// Rejection is a permanent reply with the context needed to classify it.
type Rejection struct {
	Stage          Stage
	Reply          mail.Reply
	AcceptedOthers bool // the server has accepted other mail from the same queue in this session
}

// Classify returns the cause of the rejection and the action to take. If the server has accepted nothing, even "no
// such user" is Undecided, because the route may point to the wrong host.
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

// class returns the class of the first matching pattern, and falls back on the reply code.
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
