package smtpd

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Relay says what customers may send to the world, and makes it ready; outbound.Checker does. Its
// errors are *policy.Rejection, or else faults, for which the client is asked to come again.
type Relay interface {
	// LookupClient says whose registered server has an address.
	LookupClient(netip.Addr) (relay.Client, bool, error)
	// CheckSender may refuse a message for who sends it, and how large it is said to be (0: nothing is
	// said), before anybody is named.
	CheckSender(ctx context.Context, l relay.Envelope, size int64) error
	// CheckRecipient may refuse it for whom it is. l.To are those elsewhere who were named before.
	CheckRecipient(ctx context.Context, l relay.Envelope, to mail.Address) error
	// CheckMessage looks at the whole of it, and says what goes out.
	CheckMessage(ctx context.Context, l relay.Envelope, text policy.Message) (relay.OutboundResult, error)
}

// relaying lets customers send to the world, and to each other. What a client may do follows from
// who it is: strangers have what the edge gives them, or nothing.
type relaying struct {
	edge      edge
	relay     Relay
	strangers bool // come here, too: the address is also one of the edge
}

var _ rules = relaying{}

func (r relaying) connect(client netip.Addr) error {
	if _, ours, err := r.relay.LookupClient(client); ours && err == nil {
		return nil
	}
	return r.edge.connect(client)
}

// sender is who brings a message: who has signed in, or whose server has this address.
func (r relaying) sender(s *session) (*relay.Client, error) {
	if s.signed != nil {
		return s.signed, nil
	}
	who, ours, err := r.relay.LookupClient(s.client)
	if err != nil || !ours {
		return nil, err
	}
	return &who, nil
}

// mail decides from what this node knows, and once more before it refuses a customer's server for
// good: another node may know that it was registered, or may send again.
func (r relaying) mail(s *session, env *mail.Envelope) error {
	return r.edge.surely(s, s.name, func() error { return r.begins(s, env) })
}

func (r relaying) begins(s *session, env *mail.Envelope) error {
	who, err := r.sender(s)
	s.tx.who = who
	switch {
	case err != nil:
		return passing(err)
	case who == nil && r.strangers:
		return r.edge.mail(s, env)
	case who == nil:
		return r.stranger(s)
	}
	s.sends.Store(who)
	s.tap.SetAccount(who.Login)
	// Where a customer writes to another one, the filter has the word; it knows him as one of ours.
	v := s.visitor(env.From)
	v.Addr, v.Submitter = netip.AddrPort{}, who.Login
	s.tx.visit = r.edge.filter.Begin(v)
	if err := r.relay.CheckSender(s.srv.looks, r.letter(s, env.From), s.tx.size); err != nil {
		return refusalOf(passing(err))
	}
	return nil
}

// nobody has an address that is no customer's, whoever they are.
const nobody mail.Address = "nobody@nowhere.invalid"

// stranger refuses who is not known, unless this server has lost its data and knows nobody.
func (r relaying) stranger(s *session) error {
	if d, err := r.edge.dir.Lookup(nobody); err != nil || d.DirectoryEmpty {
		return refuse(reasonRelay, 451, mail.Status{4, 3, 0}, "no customers are configured yet; try again later")
	}
	return refuse(reasonRelay, 554, mail.Status{5, 7, 1}, fmt.Sprintf("relay access denied: log in first, or ask your provider to register %s", s.name))
}

// leaves reports whether a message goes to the world alone. What it says in the name of this server
// deceives nobody there: a customer may pass on what he got from here, and that stays as it is.
func (s *session) leaves() bool {
	return s.tx.who != nil && !slices.ContainsFunc(s.tx.queues, func(q spool.QueueName) bool { return !q.IsOutbound() })
}

// letter is the message as far as it is known.
func (r relaying) letter(s *session, from mail.Address) relay.Envelope {
	l := relay.Envelope{Client: *s.tx.who, From: from, Addr: s.client, Helo: s.helo}
	for i := range s.tx.to {
		if s.tx.elsewhere(i) {
			l.To = append(l.To, s.tx.to[i].Address)
		}
	}
	return l
}

func (r relaying) rcpt(s *session, to mail.Address) (spool.QueueName, error) {
	if s.tx.who == nil {
		return r.unknown(s, to)
	}
	d, err := r.edge.dir.Lookup(to)
	if err != nil {
		return "", err
	}
	if d.Kind != directory.Unknown || s.isForPostmaster(to, d) {
		if s.tx.tls == mail.TLSRequired {
			return "", noSecrecy(to)
		}
		return r.edge.rcpt(s, to)
	}
	var queue spool.QueueName
	err = r.edge.surely(s, "<"+string(to)+">", func() (err error) {
		queue, err = r.edge.leadsBack(s, to)
		return err
	})
	if queue != "" || err != nil {
		return queue, err
	}
	if s.tx.taken(spool.OutboundQueue(to.Domain()), "") {
		return "", oneByOne()
	}
	if err := r.relay.CheckRecipient(s.srv.looks, r.letter(s, s.tx.env.From), to); err != nil {
		return "", passing(err)
	}
	return spool.OutboundQueue(to.Domain()), nil
}

// unknown takes what strangers may bring. One who is refused may be a customer's server that this node
// did not know yet when the message began; by now it is up to date.
func (r relaying) unknown(s *session, to mail.Address) (spool.QueueName, error) {
	queue, err := r.edge.rcpt(s, to)
	var no *refusal
	if !errors.As(err, &no) || no.reason != reasonRelay {
		return queue, err
	}
	if who, serr := r.sender(s); who != nil || serr != nil {
		return "", refuse(reasonUnavailable, 451, mail.Status{4, 3, 0}, fmt.Sprintf("%s: you were only just recognized as a customer; send the message again", s.name))
	}
	return queue, err
}

func (r relaying) data(s *session) (sifted, error) {
	if s.tx.who == nil {
		return r.edge.data(s)
	}
	if err := r.returns(s); err != nil {
		return sifted{}, err
	}
	l := r.letter(s, s.tx.env.From)
	if len(l.To) == 0 {
		return r.edge.data(s)
	}
	var leaving relay.OutboundResult
	var as relay.ForwardSender
	outcomes := make([]policy.Outcome, len(s.tx.to))
	err := s.look(func(ctx context.Context, m *message) (err error) {
		text := policy.Message{Open: m.open, Size: m.size, OwnHeaders: 1}
		if leaving, err = r.relay.CheckMessage(ctx, l, text); err != nil {
			return err
		}
		if as, err = r.envelopeSender(s, leaving.UnroutableSender, text); err != nil {
			return err
		}
		return r.edge.judge(ctx, s, text, outcomes)
	})
	if err != nil {
		return sifted{}, err
	}
	out, err := s.tx.sift(outcomes)
	if err != nil {
		return out, err
	}
	out.sent = &leaving.Submission
	for i := range out.targets {
		if out.targets[i].Queue.IsOutbound() && out.copies[i].Sender == nil { // others are passed on for a customer
			out.copies[i].PrependHeaders, out.copies[i].TLS = leaving.PrependHeaders, s.tx.wish(leaving.TLS)
			out.copies[i].From, out.copies[i].OriginalFrom = as.From, as.Original
			out.copies[i].Sender = &spool.Sender{Login: l.Client.Login, Server: l.Client.Server}
			for to := range out.targets[i].To {
				if as.SuppressDSN {
					out.targets[i].To[to].Notify = mail.NotifyNever
				}
			}
		}
	}
	return out, nil
}

// envelopeSender returns the envelope sender of the outbound copies; zero if it stays unchanged.
func (r relaying) envelopeSender(s *session, unreachable bool, text policy.Message) (relay.ForwardSender, error) {
	from, login := s.tx.env.From, s.tx.who.Login
	as, err := r.edge.forwarding.SubmissionSender(from, login, unreachable, text)
	switch {
	case err != nil && unreachable: // a domain that does not exist passes no SPF check
		s.srv.log.Warn("sending a message with an undeliverable sender address", "from", string(from), "account", string(login), "error", err)
		return relay.ForwardSender{}, nil
	case as.NoSender:
		return as, noSender()
	}
	return as, err
}

// returns refuses mail that goes in a circle: a customer's server does not know a recipient of its own
// domain, and takes us for the one who does, and we push it there again. The first time may be meant,
// for a customer can have two servers; the second time is after a whole round.
func (r relaying) returns(s *session) error {
	if s.tx.header.here < 2 {
		return nil
	}
	for i, q := range s.tx.queues {
		if q == spool.AccountQueue(s.tx.who.Login) {
			return refuse(reasonLoop, 554, mail.Status{5, 4, 6}, fmt.Sprintf("<%s>: mail loop: your server sends this message back to us because it treats %s as an \"internal relay\" domain; "+
				"make the domain authoritative there, or add the recipient",
				s.tx.to[i].Address, s.tx.to[i].Address.Domain()))
		}
	}
	return nil
}
