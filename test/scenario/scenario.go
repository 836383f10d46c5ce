// Package scenario generates a backlog of mail and a server that limits, defers, rejects and interrupts its
// delivery. test/interop compares bsmtpd with Postfix on these scenarios, and package delivery runs them in simulated time.
// Run.Check judges a sender by the server's log.
package scenario

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"strings"
	"time"
)

// The local parts that the server treats specially. All others exist and have no limit of their own.
const (
	DeferredUser = "dirk"
	LimitedUser  = "lisa"
	UnknownUser  = "nobody"
	FormerUser   = "frits" // see Scenario.HasFormerUser
)

// The senders that the server treats specially.
const (
	LimitedSender = "news@list.example" // see Scenario.SenderDeferral
	StrictSender  = "info@bank.example" // see Scenario.SPF
)

// Route is the way in which mail reaches the server.
type Route string

// The routes.
const (
	Customer  Route = ""
	ATRN      Route = "ATRN"     // the customer collects their mail every PollInterval
	Fallback  Route = "fallback" // the customer's own server is unreachable
	Smarthost Route = "smarthost"
	MX        Route = "MX"
)

// PollInterval is the time between ATRN requests.
const PollInterval = 1013 * time.Second

// IsOutbound reports whether the route leads to other people's servers.
func (r Route) IsOutbound() bool { return r == Smarthost || r == MX }

// RatePeriod is the length of the fixed windows in which rate limits count messages.
const RatePeriod = time.Minute

// Scenario is a backlog and the behavior of its server. The zero value accepts all mail.
type Scenario struct {
	Backlog    []Message
	UsedBefore bool     // the sender has delivered to this server before
	Wording    *Wording // nil if each reply has its true text
	Calls      Calls
	Route      Route
	Length     time.Duration // of a run with a Running clock

	LMTP        bool
	StartTLS    bool
	TLS         *tls.Config // the caller sets it if StartTLS is set
	Pipelining  bool
	Chunking    bool
	ErrorLimits bool // delay error replies and then disconnect, as Postfix does by default

	ScanTime    time.Duration // between the end of data and its reply; ignored with a Stopped clock
	Connections Limit         // at a time; the refusal applies to every transaction of a further one
	ConnRate    Limit         // new connections per second

	BanConnections int // more connections at a time ban the client for banTime
	BanRejections  int // so do that many rejected recipients in banWindow

	ConnMessages Limit // messages per connection
	ConnBytes    Limit // bytes per connection; its first message may exceed them
	ClientRate   Limit // messages per RatePeriod
	UserRate     Limit // messages for LimitedUser per RatePeriod

	LateStart      Outage // all mail, from the server's creation
	UserDeferral   Outage // mail for DeferredUser, from the server's creation
	Greylisting    Outage // each recipient of a message with NewSender, from its first attempt
	SenderDeferral Outage // mail from LimitedSender, from the server's creation
	Breakdown      Outage // all mail, with a 5xx reply, from the server's creation
	SPF            Outage // mail from StrictSender, from the server's creation
	Relapse        Relapse

	HasFormerUser bool // the server has accepted FormerUser before the run, and now rejects them
}

// Relapse is a breakdown that begins after some deliveries. It ends after a time, or a number of rejections.
type Relapse struct {
	After    int
	For      time.Duration
	Messages int // 0 for no limit
	Refusal
}

// Calls describes a line that drops, and then refuses connections until the next call. Each call begins with a login.
type Calls struct {
	Drops int // the number of calls that can drop; the call after them lasts
	Every time.Duration
	Bytes int // the message data after which a call drops
}

// Limit is a refusal that applies above a maximum. Zero means no limit.
type Limit struct {
	Max int
	Refusal
}

// Outage is a refusal that ends after some time.
type Outage struct {
	For time.Duration
	Refusal
}

// Message is a message of the backlog.
type Message struct {
	ID        string        // its ENVID (RFC 3461), by which the server recognizes it at MAIL
	Arrival   time.Duration // after the first login; 0 if it is already queued
	From      string
	Users     []string // local parts of the recipients
	Lines     int      // length of the body
	NewSender bool     // subject to greylisting
	Always    Refusal  // what happens at every attempt
	ResetAt   Step     // where the server resets the connection, once; at EndOfData it keeps the message
}

// Copy identifies one recipient of one message.
type Copy struct{ ID, User string }

const bodyLine = "One more line of an ordinary business message.\r\n"

// Text returns the header and the body.
func (m Message) Text() string {
	return "From: someone@sender.example\r\nSubject: backlog\r\n\r\n" + strings.Repeat(bodyLine, m.Lines)
}

func (m Message) bodyBytes() int { return m.Lines * len(bodyLine) }

// To returns the recipients' addresses in a domain.
func (m Message) To(domain string) (to []string) {
	for _, user := range m.Users {
		to = append(to, user+"@"+domain)
	}
	return to
}

// MayBounce reports whether the server always rejects the message for a user.
func (m Message) MayBounce(user string) bool { return m.Always.isRejection() || isMissing(user) }

func isMissing(user string) bool { return user == UnknownUser || user == FormerUser }

// IsDeliverable reports whether the server will at some time acknowledge the message for a user.
func (m Message) IsDeliverable(user string) bool { return m.Always.At == "" && !isMissing(user) }

// IsGood reports whether no failure is specific to the message, its sender or one of its recipients.
func (s *Scenario) IsGood(m Message) bool {
	for _, user := range m.Users {
		isLimited := user == LimitedUser && s.UserRate.Max > 0
		if isLimited || user == DeferredUser || !m.IsDeliverable(user) {
			return false
		}
	}
	exceedsCall := s.Calls.Drops > 0 && m.bodyBytes() >= s.Calls.Bytes
	hasBadSender := m.NewSender || m.From == LimitedSender || m.From == StrictSender
	return !exceedsCall && !hasBadSender && m.ResetAt == ""
}

// message returns the message with an ID, or the zero Message.
func (s *Scenario) message(id string) Message {
	for i := range s.Backlog {
		if s.Backlog[i].ID == id {
			return s.Backlog[i]
		}
	}
	return Message{}
}

// Copies iterates over the backlog in order, once for each recipient.
func (s *Scenario) Copies(yield func(Message, Copy) bool) {
	for _, m := range s.Backlog {
		for _, user := range m.Users {
			if !yield(m, Copy{m.ID, user}) {
				return
			}
		}
	}
}

// QueueAll makes all mail arrive before the first login.
func (s *Scenario) QueueAll() {
	for i := range s.Backlog {
		s.Backlog[i].Arrival = 0
	}
}

// Count returns the number of copies that match.
func (s *Scenario) Count(match func(m Message, user string) bool) (n int) {
	for m, c := range s.Copies {
		if match(m, c.User) {
			n++
		}
	}
	return n
}

// Streaming reports whether a client can send whole messages without waiting for a reply.
func (s *Scenario) Streaming() bool { return s.Pipelining && s.Chunking }

// Unanswered reports whether m's reset can come after the client has sent the end of data.
func (s *Scenario) Unanswered(m Message) bool {
	switch m.ResetAt {
	case Mail, Rcpt:
		return s.Streaming()
	case Data:
		return s.Chunking
	}
	return m.ResetAt == EndOfData
}

// String describes the scenario, with a line for each failure.
func (s *Scenario) String() string {
	text := fmt.Sprintf("%d messages; used before %t, PIPELINING %t, CHUNKING %t, error limits %t",
		len(s.Backlog), s.UsedBefore, s.Pipelining, s.Chunking, s.ErrorLimits)
	text += fmt.Sprintf("\n  route %s, LMTP %t, STARTTLS %t", cmp.Or(s.Route, "customer"), s.LMTP, s.StartTLS)
	add := func(what string, amount any, r Refusal) {
		if r.At != "" {
			text += fmt.Sprintf("\n  %s %v, at %s: %s", what, amount, r.At, s.Wording.apply(r.Reply))
		}
	}
	if s.ScanTime > 0 {
		text += fmt.Sprintf("\n  scan time %s", s.ScanTime)
	}
	add("connections", s.Connections.Max, s.Connections.Refusal)
	add("connections per second", s.ConnRate.Max, s.ConnRate.Refusal)
	add("messages per connection", s.ConnMessages.Max, s.ConnMessages.Refusal)
	add("bytes per connection", s.ConnBytes.Max, s.ConnBytes.Refusal)
	add("client rate", s.ClientRate.Max, s.ClientRate.Refusal)
	add("user rate", s.UserRate.Max, s.UserRate.Refusal)
	add("late start", s.LateStart.For, s.LateStart.Refusal)
	add("deferred user", s.UserDeferral.For, s.UserDeferral.Refusal)
	add("greylisting", s.Greylisting.For, s.Greylisting.Refusal)
	add("deferred sender", s.SenderDeferral.For, s.SenderDeferral.Refusal)
	add("breakdown", s.Breakdown.For, s.Breakdown.Refusal)
	add("relapse", []any{s.Relapse.After, s.Relapse.For, s.Relapse.Messages}, s.Relapse.Refusal)
	add("SPF", s.SPF.For, s.SPF.Refusal)
	for _, m := range s.Backlog {
		add("once", m.ID, Refusal{m.ResetAt, Reset})
		add("always", fmt.Sprintf("%s (%d bytes)", m.ID, m.bodyBytes()), m.Always)
	}
	if n := s.Count(func(_ Message, user string) bool { return user == UnknownUser }); n > 0 {
		add("copies for an unknown user", n, Refusal{Rcpt, unknownUser})
	}
	if s.Calls.Drops > 0 {
		text += fmt.Sprintf("\n  calls %+v", s.Calls)
	}
	if s.Wording != nil {
		text += "\n  the reply texts are random"
	}
	return text
}
