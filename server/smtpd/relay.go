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

// OutboundChecker says what customers may send to the world, and makes it ready; outbound.Checker does. Its
// errors are *policy.Rejection, or else faults, for which the client is asked to come again.
type OutboundChecker interface {
	// LookupClient says whose registered server has an address.
	LookupClient(netip.Addr) (relay.Client, bool, error)
	// CheckSender may refuse a message for who sends it, and how large it is said to be (0: nothing is
	// said), before anybody is named.
	CheckSender(ctx context.Context, env relay.Envelope, size int64) error
	// CheckRecipient may refuse it for whom it is. l.To are those elsewhere who were named before.
	CheckRecipient(ctx context.Context, env relay.Envelope, to mail.Address) error
	// CheckMessage looks at the whole of it, and says what goes out.
	CheckMessage(ctx context.Context, env relay.Envelope, msg policy.Message) (relay.OutboundResult, error)
}

// relayHandler lets customers send to the world, and to each other. What a client may do follows from
// who it is: strangers have what the edge gives them, or nothing.
type relayHandler struct {
	mx           mxHandler
	outbound     OutboundChecker
	sharedWithMX bool // come here, too: the address is also one of the edge
}

var _ handler = relayHandler{}

func (h relayHandler) connect(client netip.Addr) error {
	if _, registered, err := h.outbound.LookupClient(client); registered && err == nil {
		return nil
	}
	return h.mx.connect(client)
}

// identify is who brings a message: who has signed in, or whose server has this address.
func (h relayHandler) identify(s *session) (*relay.Client, error) {
	if s.authClient != nil {
		return s.authClient, nil
	}
	submitter, registered, err := h.outbound.LookupClient(s.client)
	if err != nil || !registered {
		return nil, err
	}
	return &submitter, nil
}

// mail decides from what this node knows, and once more before it refuses a customer's server for
// good: another node may know that it was registered, or may send again.
func (h relayHandler) mail(s *session, env *mail.Envelope) error {
	return h.mx.confirmRejection(s, s.name, func() error { return h.beginMail(s, env) })
}

func (h relayHandler) beginMail(s *session, env *mail.Envelope) error {
	submitter, err := h.identify(s)
	s.tx.submitter = submitter
	switch {
	case err != nil:
		return asTemporary(err)
	case submitter == nil && h.sharedWithMX:
		return h.mx.mail(s, env)
	case submitter == nil:
		return h.rejectUnauthenticated(s)
	}
	s.submitter.Store(submitter)
	s.trace.SetAccount(submitter.Login)
	// Where a customer writes to another one, the filter has the word; it knows him as one of ours.
	v := s.clientInfo(env.From)
	v.Addr, v.Submitter = netip.AddrPort{}, submitter.Login
	s.tx.filter = h.mx.filter.Begin(v)
	if err := h.outbound.CheckSender(s.srv.checkCtx, h.envelope(s, env.From), s.tx.size); err != nil {
		return toRejection(asTemporary(err))
	}
	return nil
}

// probeAddress has an address that is no customer's, whoever they are.
const probeAddress mail.Address = "nobody@nowhere.invalid"

// rejectUnauthenticated refuses who is not known, unless this server has lost its data and knows nobody.
func (h relayHandler) rejectUnauthenticated(s *session) error {
	if d, err := h.mx.dir.Lookup(probeAddress); err != nil || d.DirectoryEmpty {
		return reject(reasonRelay, 451, mail.Status{4, 3, 0}, "no customers are configured yet; try again later")
	}
	return reject(reasonRelay, 554, mail.Status{5, 7, 1}, fmt.Sprintf("relay access denied: log in first, or ask your provider to register %s", s.name))
}

// isOutboundOnly reports whether a message goes to the world alone. What it says in the name of this server
// deceives nobody there: a customer may pass on what he got from here, and that stays as it is.
func (s *session) isOutboundOnly() bool {
	return s.tx.submitter != nil && !slices.ContainsFunc(s.tx.queues, func(q spool.QueueName) bool { return !q.IsOutbound() })
}

// envelope is the message as far as it is known.
func (h relayHandler) envelope(s *session, from mail.Address) relay.Envelope {
	env := relay.Envelope{Client: *s.tx.submitter, From: from, Addr: s.client, Helo: s.helo}
	for i := range s.tx.to {
		if s.tx.isRemote(i) {
			env.To = append(env.To, s.tx.to[i].Address)
		}
	}
	return env
}

func (h relayHandler) rcpt(s *session, to mail.Address) (spool.QueueName, error) {
	if s.tx.submitter == nil {
		return h.rcptUnauthenticated(s, to)
	}
	d, err := h.mx.dir.Lookup(to)
	if err != nil {
		return "", err
	}
	if d.Kind != directory.Unknown || s.isForPostmaster(to, d) {
		if s.tx.tls == mail.TLSRequired {
			return "", requireTLSUnsupported(to)
		}
		return h.mx.rcpt(s, to)
	}
	var queue spool.QueueName
	err = h.mx.confirmRejection(s, "<"+string(to)+">", func() (err error) {
		queue, err = h.mx.routeSRSBounce(s, to)
		return err
	})
	if queue != "" || err != nil {
		return queue, err
	}
	if s.tx.hasSenderConflict(spool.OutboundQueue(to.Domain()), "") {
		return "", needsSeparateTransaction()
	}
	if err := h.outbound.CheckRecipient(s.srv.checkCtx, h.envelope(s, s.tx.env.From), to); err != nil {
		return "", asTemporary(err)
	}
	return spool.OutboundQueue(to.Domain()), nil
}

// rcptUnauthenticated takes what strangers may bring. One who is refused may be a customer's server that this node
// did not know yet when the message began; by now it is up to date.
func (h relayHandler) rcptUnauthenticated(s *session, to mail.Address) (spool.QueueName, error) {
	queue, err := h.mx.rcpt(s, to)
	var rej *rejection
	if !errors.As(err, &rej) || rej.reason != reasonRelay {
		return queue, err
	}
	if submitter, serr := h.identify(s); submitter != nil || serr != nil {
		return "", reject(reasonUnavailable, 451, mail.Status{4, 3, 0}, fmt.Sprintf("%s: you were only just recognized as a customer; send the message again", s.name))
	}
	return queue, err
}

func (h relayHandler) data(s *session) (routedMessage, error) {
	if s.tx.submitter == nil {
		return h.mx.data(s)
	}
	if err := h.checkLoop(s); err != nil {
		return routedMessage{}, err
	}
	env := h.envelope(s, s.tx.env.From)
	if len(env.To) == 0 {
		return h.mx.data(s)
	}
	var result relay.OutboundResult
	var sender relay.ForwardSender
	outcomes := make([]policy.Outcome, len(s.tx.to))
	err := s.scanMessage(func(ctx context.Context, m *message) (err error) {
		msg := policy.Message{Open: m.open, Size: m.size, OwnHeaders: 1}
		if result, err = h.outbound.CheckMessage(ctx, env, msg); err != nil {
			return err
		}
		if sender, err = h.envelopeSender(s, result.UnroutableSender, msg); err != nil {
			return err
		}
		return h.mx.filterMessage(ctx, s, msg, outcomes)
	})
	if err != nil {
		return routedMessage{}, err
	}
	routed, err := s.tx.routeRecipients(outcomes)
	if err != nil {
		return routed, err
	}
	routed.submission = &result.Submission
	for i := range routed.targets {
		if routed.targets[i].Queue.IsOutbound() && routed.copies[i].Sender == nil { // others are passed on for a customer
			routed.copies[i].PrependHeaders, routed.copies[i].TLS = result.PrependHeaders, s.tx.tlsRequirement(result.TLS)
			routed.copies[i].From, routed.copies[i].OriginalFrom = sender.From, sender.Original
			routed.copies[i].Sender = &spool.Sender{Login: env.Client.Login, Server: env.Client.Server}
			for j := range routed.targets[i].To {
				if sender.SuppressDSN {
					routed.targets[i].To[j].Notify = mail.NotifyNever
				}
			}
		}
	}
	return routed, nil
}

// envelopeSender returns the envelope sender of the outbound copies; zero if it stays unchanged.
func (h relayHandler) envelopeSender(s *session, unreachable bool, msg policy.Message) (relay.ForwardSender, error) {
	from, login := s.tx.env.From, s.tx.submitter.Login
	sender, err := h.mx.forwarder.SubmissionSender(from, login, unreachable, msg)
	switch {
	case err != nil && unreachable: // a domain that does not exist passes no SPF check
		s.srv.log.Warn("sending a message with an undeliverable sender address", "from", string(from), "account", string(login), "error", err)
		return relay.ForwardSender{}, nil
	case sender.NoSender:
		return sender, noSenderRejection()
	}
	return sender, err
}

// checkLoop refuses mail that goes in a circle: a customer's server does not know a recipient of its own
// domain, and takes us for the one who does, and we push it there again. The first time may be meant,
// for a customer can have two servers; the second time is after a whole round.
func (h relayHandler) checkLoop(s *session) error {
	if s.tx.header.ownHops < 2 {
		return nil
	}
	for i, q := range s.tx.queues {
		if q == spool.AccountQueue(s.tx.submitter.Login) {
			return reject(reasonLoop, 554, mail.Status{5, 4, 6}, fmt.Sprintf("<%s>: mail loop: your server sends this message back to us because it treats %s as an \"internal relay\" domain; "+
				"make the domain authoritative there, or add the recipient",
				s.tx.to[i].Address, s.tx.to[i].Address.Domain()))
		}
	}
	return nil
}
