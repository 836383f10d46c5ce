// Package replyclass classifies a negative SMTP reply. Classify returns its Class, which says whether it concerns
// one message, one recipient or all mail sent to the server, and its Topic, which says when a retry may succeed.
//
// A half-configured mail server answers everything with 5xx, and trusting the code alone would bounce its whole
// queue. The reply text therefore matters as much as the code. See rules.go for the rules and
// testdata/replies.txt for replies of real servers.
package replyclass

import (
	"cmp"

	"bsmtpd/mail"
)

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

// Topic is what a reply says about other mail and later attempts. It does not depend on the stage.
type Topic uint8

// The topics.
const (
	Unexplained     Topic = iota
	ConnectionLimit       // too many messages or bytes for one connection
	RateLimit             // too much mail in a period, from this client or for one user
	SenderRateLimit       // the same for one sender
	FullMailbox
	Greylisting
	OneMessage // the message's size, format or sender
)

// IsVolume reports whether the reply is about the amount of mail, so that the same message will be accepted later.
func (t Topic) IsVolume() bool { return t == ConnectionLimit || t == RateLimit || t == SenderRateLimit }

// Terms is a set of things that a reply mentions, whatever its class and topic.
type Terms uint8

// The terms.
const (
	Limit    Terms = 1 << iota // any limit, or the connection
	Size                       // an amount of data, as opposed to a number of messages
	EightBit                   // 8-bit content
	Sender
	tooLarge
	noSuchUser
	noRelaying   // more than the word "relay", which may refer to the next hop ("relay host is down")
	wholeMessage // the sender or the content
)

// Cause is what a reply says about the reason for a failure.
type Cause struct {
	Class Class
	Topic Topic
	terms Terms
}

// Mentions reports whether the reply mentions any of the terms.
func (c Cause) Mentions(t Terms) bool { return c.terms&t != 0 }

// IsTooLarge reports whether the reply says that the message exceeds a limit on size. A limit for one connection counts,
// because no connection can carry a message that exceeds it alone.
func (c Cause) IsTooLarge() bool {
	if c.Topic == ConnectionLimit {
		return c.Mentions(Size)
	}
	return c.Mentions(tooLarge) && c.Topic != FullMailbox && !c.Topic.IsVolume()
}

// Classify returns the cause of a temporary or permanent negative reply.
func Classify(stage Stage, r mail.Reply) Cause {
	var c Cause
	text := normalize(r)
	for _, rule := range rules {
		if rule.matches(stage, text) {
			c.Class = cmp.Or(c.Class, rule.class)
			c.Topic = cmp.Or(c.Topic, rule.topic)
			c.terms |= rule.terms
		}
	}
	if c.Topic == RateLimit && c.Mentions(Sender) {
		c.Topic = SenderRateLimit
	}
	hasAddressCode := r.Code == 550 || r.Code == 551 || r.Code == 553
	isPolicy := r.Status[1] == 7
	switch {
	case stage < Mail && c.Class < AuthRequired: // the server knows nothing of the message yet
		c.Class = AllMail
	case stage == Rcpt && c.Class == Unknown && hasAddressCode && !isPolicy:
		c.Class = Recipient
	}
	return c
}
