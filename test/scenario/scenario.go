// Package scenario generates a backlog of mail and a customer's SMTP server that limits, defers and interrupts its
// delivery. test/interop compares bsmtpd with Postfix on these scenarios, and package delivery runs them in simulated time.
package scenario

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// The local parts that the server treats specially. All others exist and have no limit of their own.
const (
	DeferredUser = "dirk"
	LimitedUser  = "lisa"
	UnknownUser  = "nobody"
)

// RatePeriod is the length of the fixed windows in which rate limits count messages.
const RatePeriod = time.Minute

// Scenario is a backlog and the behavior of its server. The zero value accepts all mail.
type Scenario struct {
	Backlog    []Message
	UsedBefore bool // the sender has delivered to this server before

	Pipelining  bool
	Chunking    bool
	ErrorLimits bool // delay error replies and then disconnect, as Postfix does by default

	ConnMessages Limit // messages per connection
	ConnBytes    Limit // bytes per connection
	ClientRate   Limit // messages per RatePeriod
	UserRate     Limit // messages for LimitedUser per RatePeriod

	LateStart    Outage // all mail, from the server's creation
	UserDeferral Outage // mail for DeferredUser, from the server's creation
	Greylisting  Outage // each recipient of a message with NewSender, from its first attempt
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
	From      string   // unique in the backlog
	Users     []string // local parts of the recipients
	Lines     int      // length of the body
	NewSender bool     // subject to greylisting
	Spam      bool     // rejected at the end of data
	ResetAt   Step     // where the server resets the connection, once; at EndOfData it keeps the message
}

// Copy identifies one recipient of one message.
type Copy struct{ From, User string }

// Text returns the header and the body.
func (m Message) Text() string {
	return "From: " + m.From + "\r\nSubject: backlog\r\n\r\n" + strings.Repeat("One more line of an ordinary business message.\r\n", m.Lines)
}

// To returns the recipients' addresses in a domain.
func (m Message) To(domain string) (to []string) {
	for _, user := range m.Users {
		to = append(to, user+"@"+domain)
	}
	return to
}

// MustBounce reports whether the server will never accept the message for a user.
func (m Message) MustBounce(user string) bool { return m.Spam || user == UnknownUser }

// Copies iterates over the backlog in order, once for each recipient.
func (s *Scenario) Copies(yield func(Message, Copy) bool) {
	for _, m := range s.Backlog {
		for _, user := range m.Users {
			if !yield(m, Copy{m.From, user}) {
				return
			}
		}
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

// Generate returns the scenario for a seed. It combines up to four kinds of failure.
func Generate(seed uint64) *Scenario {
	r := rand.New(rand.NewPCG(seed, 0))
	s := &Scenario{UsedBefore: r.IntN(4) > 0, Pipelining: r.IntN(4) > 0, Chunking: r.IntN(2) == 0, ErrorLimits: r.IntN(2) == 0}
	users := []string{"anna", "bram", LimitedUser, LimitedUser}
	for range 25 + r.IntN(25) {
		s.Backlog = append(s.Backlog, Message{Users: []string{pick(r, users...)}, Lines: 1 + r.IntN(80)})
	}
	change := func(n int, f func(*Message)) {
		for range n {
			f(&s.Backlog[r.IntN(len(s.Backlog))])
		}
	}
	seconds := func(choices ...time.Duration) time.Duration { return pick(r, choices...) * time.Second }
	failures := []func(){
		func() { s.ConnMessages = Limit{pick(r, 1, 5, 10, 20), pick(r, connMessageRefusals...)} },
		func() { s.ConnBytes = Limit{pick(r, 10_000, 30_000), pick(r, connByteRefusals...)} },
		func() { s.ClientRate = Limit{pick(r, 5, 10, 20), pick(r, clientRateRefusals...)} },
		func() { s.UserRate = Limit{pick(r, 4, 8), pick(r, userRateRefusals...)} },
		func() { s.LateStart = Outage{seconds(3, 8, 50, 200), pick(r, startRefusals...)} },
		func() {
			s.UserDeferral = Outage{seconds(30, 200, 1800), pick(r, userRefusals...)}
			head := slices.Repeat([]Message{{Users: []string{DeferredUser}, Lines: 1}}, pick(r, 1, 10, 60))
			s.Backlog = slices.Insert(s.Backlog, pick(r, 0, 5), head...)
		},
		func() {
			s.Greylisting = Outage{seconds(60, 300), pick(r, greylistRefusals...)}
			change(pick(r, 1, 8, 200), func(m *Message) { m.NewSender = true })
		},
		func() { change(1+r.IntN(2), func(m *Message) { m.ResetAt = pick(r, Mail, Rcpt, Data, EndOfData) }) },
		func() {
			change(1+r.IntN(6), func(m *Message) { m.Users = []string{UnknownUser} })
			change(r.IntN(3), func(m *Message) { m.Spam = true })
		},
	}
	for _, i := range r.Perm(len(failures))[:1+r.IntN(4)] {
		failures[i]()
	}
	if s.ClientRate.Max == 0 { // otherwise the number of delivered copies would depend on the sender's order
		change(r.IntN(5), func(m *Message) { m.Users = []string{m.Users[0], "carla"} })
	}
	for i := range s.Backlog {
		s.Backlog[i].From = fmt.Sprintf("m%d@sender.example", i)
	}
	return s
}

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

// String describes the scenario, with a line for each failure.
func (s *Scenario) String() string {
	text := fmt.Sprintf("%d messages; used before %t, PIPELINING %t, CHUNKING %t, error limits %t",
		len(s.Backlog), s.UsedBefore, s.Pipelining, s.Chunking, s.ErrorLimits)
	add := func(what string, amount any, r Refusal) {
		if r.At != "" {
			text += fmt.Sprintf("\n  %s %v, at %s: %s", what, amount, r.At, r.Reply)
		}
	}
	add("messages per connection", s.ConnMessages.Max, s.ConnMessages.Refusal)
	add("bytes per connection", s.ConnBytes.Max, s.ConnBytes.Refusal)
	add("client rate", s.ClientRate.Max, s.ClientRate.Refusal)
	add("user rate", s.UserRate.Max, s.UserRate.Refusal)
	add("late start", s.LateStart.For, s.LateStart.Refusal)
	add("deferred user", s.UserDeferral.For, s.UserDeferral.Refusal)
	add("greylisting", s.Greylisting.For, s.Greylisting.Refusal)
	for _, m := range s.Backlog {
		add("message", m.From, Refusal{m.ResetAt, Reset})
	}
	if n := s.Count(Message.MustBounce); n > 0 {
		text += fmt.Sprintf("\n  %d copies are spam or for an unknown user", n)
	}
	return text
}
